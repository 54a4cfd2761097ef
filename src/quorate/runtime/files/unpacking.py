"""Reads compressed, tar and zip files as streams, from a file or a pipe.

The standard library handles gzip, bzip2, xz and zstd. It lacks lz4, which is piped through the
`lz4` program.
"""

import contextlib
import io
import os
import select
import shutil
import subprocess
import time
import zlib
from collections.abc import Buffer, Callable, Iterator
from pathlib import Path
from typing import IO, NamedTuple

from quorate.runtime.files.kinds import HEAD_BYTES, FileKind, kind_of

COMPRESSIONS = frozenset(
    {FileKind.GZIP, FileKind.BZIP2, FileKind.XZ, FileKind.ZSTD, FileKind.LZ4, FileKind.VCS}
)
CONTAINERS = frozenset({FileKind.TAR, FileKind.BACKUP, FileKind.ZIP})
"""The kinds that `members_of` reads."""
MAX_COMPRESSIONS = 4
"""The maximum number of compression layers to remove. A download may compress a file again."""
_CHUNK_BYTES = 256 * 1024
_VCS_HEADER_BYTES = 7


class UnpackError(ValueError):
    """A file cannot be unpacked. The message calls the file "it", and says what to do."""


class Unpacked(NamedTuple):
    """A file's decompressed content."""

    stream: IO[bytes]
    """The content, from its start. This is the file itself if it is seekable and uncompressed.

    Reading may raise `UnpackError`. Checksums are verified at the end.
    """
    kind: FileKind
    compressions: tuple[FileKind, ...]
    """The layers that were removed, the outermost first."""

    def describe(self) -> str:
        """Returns the description and the advice, worded to follow "it is"."""
        return self.kind.describe(self.compressions)


class PackedFile(NamedTuple):
    """A regular file within a tar or zip file."""

    name: str
    """The stored path, which may be absolute or contain `..`."""
    stream: IO[bytes]
    """The content, valid until the next file is requested. Reading may raise `UnpackError`."""
    modified_s: float
    """The modification time, as Unix time."""

    @property
    def path(self) -> Path:
        """The name as a relative path that cannot escape its base directory."""
        name = self.name.replace("\\", "/").replace("\0", "")  # zip files from Windows have \
        return Path(*[part for part in name.split("/") if part not in {"", ".", ".."}] or ["_"])

    @property
    def is_metadata(self) -> bool:
        """Whether macOS added this file to store another file's attributes."""
        return self.path.name.startswith("._")


@contextlib.contextmanager
def unpacked(file: IO[bytes]) -> Iterator[Unpacked]:
    """Yields the content of a file or pipe, without its compression. The file stays open.

    Raises:
        UnpackError: the file is damaged or truncated, or its decompression program is missing.
        OSError: it cannot be read.
    """
    with contextlib.ExitStack() as stack:
        kind, stream = _recognise(file)
        compressions: list[FileKind] = []
        while kind in COMPRESSIONS and len(compressions) < MAX_COMPRESSIONS:
            compressions.append(kind)
            kind, stream = _recognise(stack.enter_context(_decompressed(stream, kind)))
        yield Unpacked(stream, kind, tuple(compressions))


def describe_file(path: Path) -> str:
    """Describes a regular file, worded to follow "it is". May raise `OSError`."""
    with path.open("rb") as file:
        try:
            with unpacked(file) as content:
                return content.describe()
        except UnpackError:
            file.seek(0)
            return kind_of(file.read(HEAD_BYTES)).describe()


def members_of(content: Unpacked) -> Iterator[PackedFile]:
    """Yields the regular files in one of the `CONTAINERS`, and reads it to its end.

    Raises:
        UnpackError: the file is damaged or truncated, or is an encrypted or unseekable zip file.
    """
    if content.kind is FileKind.ZIP:
        return _zip_members(content.stream)
    return _tar_members(content.stream)


class _Reader(io.RawIOBase):
    """Wraps a `read(size)` function as a stream."""

    def __init__(self, read: Callable[[int], bytes]) -> None:
        self._read = read

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Buffer) -> int:
        view = memoryview(buffer)
        data = self._read(min(len(view), _CHUNK_BYTES))
        view[: len(data)] = data
        return len(data)


def _recognise(file: IO[bytes]) -> tuple[FileKind, IO[bytes]]:
    """Returns the file's format, and a stream that starts at the file's current position."""
    head = file.read(HEAD_BYTES)
    if file.seekable():
        file.seek(-len(head), io.SEEK_CUR)
        return kind_of(head), file
    peeked = io.BytesIO(head)
    # `read` loops without running signal handlers, so an idle pipe could block an interrupt.
    read = getattr(file, "read1", file.read)
    return kind_of(head), io.BufferedReader(_Reader(lambda n: peeked.read(n) or read(n)))


def _damaged(name: str, reason: object) -> UnpackError:
    return UnpackError(f"its {name} data is damaged or cut off ({reason}): copy it again")


@contextlib.contextmanager
def _reporting_damage(name: str, *errors: type[Exception]) -> Iterator[None]:
    of_damage: tuple[type[Exception], ...] = (OSError, EOFError, zlib.error, *errors)
    try:
        yield
    except UnpackError:
        raise
    except of_damage as error:
        if isinstance(error, OSError) and error.errno is not None:  # gzip and bz2 set none
            raise
        raise _damaged(name, str(error) or "it ends too early") from None


def _checked(read: Callable[[int], bytes], name: str, *errors: type[Exception]) -> IO[bytes]:
    """Returns a stream that raises `UnpackError` in place of a library's errors."""

    def read_checked(size: int) -> bytes:
        with _reporting_damage(name, *errors):
            return read(size)

    return io.BufferedReader(_Reader(read_checked), _CHUNK_BYTES)


@contextlib.contextmanager
def _decompressed(stream: IO[bytes], kind: FileKind) -> Iterator[IO[bytes]]:
    # Imported late: Python can be built without these libraries, and most commands need none.
    name = kind.name.lower()
    if kind is FileKind.GZIP:
        import gzip  # noqa: PLC0415

        with gzip.GzipFile(fileobj=stream, mode="rb") as gz:
            yield _checked(gz.read1, name)
    elif kind is FileKind.BZIP2:
        import bz2  # noqa: PLC0415

        with bz2.BZ2File(stream) as bzip2:
            yield _checked(bzip2.read1, name)
    elif kind is FileKind.XZ:
        import lzma  # noqa: PLC0415

        with lzma.LZMAFile(stream) as xz:
            yield _checked(xz.read1, name, lzma.LZMAError)
    elif kind is FileKind.ZSTD:
        from compression import zstd  # noqa: PLC0415

        window = zstd.DecompressionParameter.window_log_max
        with zstd.ZstdFile(stream, options={window: window.bounds()[1]}) as frames:
            yield _checked(frames.read1, name, zstd.ZstdError)
    elif kind is FileKind.VCS:
        stream.read(_VCS_HEADER_BYTES)  # an ordinary lz4 or zstd frame follows
        yield stream
    else:
        with contextlib.closing(_Lz4Process(stream)) as program:
            yield io.BufferedReader(_Reader(program.read), _CHUNK_BYTES)


class _Lz4Process:
    """Streams data through the program `lz4`."""

    def __init__(self, source: IO[bytes]) -> None:
        program = shutil.which("lz4")
        if program is None:
            raise UnpackError(
                "it is compressed with lz4, and the program `lz4` is not installed: install "
                "it, or unpack the file on another machine"
            )
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(  # noqa: S603 - fixed arguments
            [program, "-d", "-c"], stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0
        )
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._input, self._output = self._process.stdin, self._process.stdout
        os.set_blocking(self._input.fileno(), False)
        self._source = source
        self._unsent = memoryview(b"")

    def read(self, size: int) -> bytes:
        while not self._input.closed and not self._await_output():
            self._feed()
        if data := self._output.read(size):
            return data
        assert self._process.stderr is not None
        complaint = self._process.stderr.read().decode(errors="replace")
        if status := self._process.wait():
            raise _damaged("lz4", complaint.strip().rpartition(": ")[2] or f"status {status}")
        return b""

    def close(self) -> None:
        with self._process:  # closes its pipes, and waits for it
            self._process.kill()

    def _await_output(self) -> bool:
        """Waits until the process has output or accepts input. Returns True for output."""
        poll = select.poll()
        poll.register(self._input, select.POLLOUT)
        poll.register(self._output, select.POLLIN)
        return self._output.fileno() in dict(poll.poll())

    def _feed(self) -> None:
        self._unsent = self._unsent or memoryview(self._source.read(_CHUNK_BYTES))
        with contextlib.suppress(BrokenPipeError):  # the program has ended: its status says why
            if self._unsent:
                self._unsent = self._unsent[self._input.write(self._unsent) or 0 :]
                return
        self._input.close()


def _tar_members(stream: IO[bytes]) -> Iterator[PackedFile]:
    import tarfile  # noqa: PLC0415 - slow to import

    class StrictHeader(tarfile.TarInfo):
        """Raises on a damaged or missing header, where `tarfile` would silently stop reading."""

        @classmethod
        def fromtarfile(cls, file: tarfile.TarFile) -> StrictHeader:
            try:
                return super().fromtarfile(file)
            except tarfile.EOFHeaderError:  # type: ignore[attr-defined]
                raise  # a block of zeros: the true end
            except tarfile.EmptyHeaderError:  # type: ignore[attr-defined]
                raise _damaged("tar", "it ends too early") from None
            except tarfile.HeaderError as error:
                raise _damaged("tar", error) from None

    malformed = (tarfile.TarError, ValueError, IndexError, OverflowError, RecursionError)
    with (
        _reporting_damage("tar", *malformed),
        tarfile.open(fileobj=stream, mode="r|", tarinfo=StrictHeader) as tar,
    ):
        for member in tar:
            if member.isreg() and (file := tar.extractfile(member)) is not None:
                yield PackedFile(member.name, _checked(file.read, "tar", *malformed), member.mtime)
    while stream.read(_CHUNK_BYTES):  # read to the end, so that the checksum is verified
        pass


def _zip_members(stream: IO[bytes]) -> Iterator[PackedFile]:
    import zipfile  # noqa: PLC0415 - slow to import

    if not stream.seekable():
        raise UnpackError("it is a zip file, which has its index at its end: give it as a file")
    malformed = (zipfile.BadZipFile, ValueError, OverflowError)
    try:
        with _reporting_damage("zip", *malformed), zipfile.ZipFile(stream) as packed:
            for member in packed.infolist():
                if member.flag_bits & 1:
                    raise UnpackError("it is a zip file with a password: unpack it with `unzip`")
                if not member.is_dir():
                    modified_s = time.mktime((*member.date_time, 0, 0, -1))
                    with packed.open(member) as file:
                        checked = _checked(file.read, "zip", *malformed)
                        yield PackedFile(member.filename, checked, modified_s)
    except NotImplementedError:
        raise UnpackError(
            "it is a zip file with a compression that Python lacks: unpack it with `unzip`"
        ) from None
