"""Compresses and packs data, as backup jobs do."""

import bz2
import gzip
import io
import lzma
import shutil
import subprocess
import tarfile
import zipfile
from compression import zstd

import pytest

from quorate.runtime.files.kinds import FileKind


def by_program(name):
    def compress(data):
        if shutil.which(name) is None:
            pytest.skip(f"{name} is not installed")
        return subprocess.run([name, "-c"], input=data, capture_output=True, check=True).stdout

    return compress


COMPRESSORS = {
    FileKind.GZIP: gzip.compress,
    FileKind.BZIP2: bz2.compress,
    FileKind.XZ: lambda data: lzma.compress(data, preset=0),
    FileKind.ZSTD: zstd.compress,
    FileKind.LZ4: by_program("lz4"),
}


def tar_of(files):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, data in files.items():
            header = tarfile.TarInfo(name)
            header.size = len(data)
            tar.addfile(header, io.BytesIO(data))
    return packed.getvalue()


def zip_of(files):
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, data in files.items():
            archive.writestr(name, data)
    return packed.getvalue()
