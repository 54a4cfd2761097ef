"""Finds libfaketime, which gives a process another wall clock."""

from pathlib import Path

import pytest

_NAME = "faketime/libfaketimeMT.so.1"


def faketime_library():
    """Returns the value for `LD_PRELOAD`; skips the test if the library is missing.

    The program `faketime` could tell the path. But it fails if a killed process with the same
    process id has left its semaphore behind.
    """
    for directory in ("lib*", "lib/*-linux-*", "local/lib"):
        for path in Path("/usr").glob(f"{directory}/{_NAME}"):
            return str(path)
    pytest.skip("faketime is not installed")
