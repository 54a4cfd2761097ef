"""Saves the outcomes of a long run, so that an interrupted run can be continued.

The file has one JSON object a line. An outcome is only valid for the code that produced it, so each
line has a checksum of the code.
"""

from pathlib import Path
from typing import Self

import msgspec

import quorate
from quorate.codec import crc32c
from quorate.testing.lab.jobs import Job
from quorate.testing.lab.runner import LabOutcome


class _Line(msgspec.Struct, frozen=True):
    code: str
    job: Job
    outcome: LabOutcome


_encoder = msgspec.json.Encoder()
_decoder = msgspec.json.Decoder(_Line)


def code_checksum() -> str:
    """Returns a checksum of all modules of this package."""
    package = Path(quorate.__file__).parent
    checksum = 0
    for path in sorted(package.rglob("*.py")):
        name = path.relative_to(package).as_posix().encode()
        checksum = crc32c.extend(checksum, name + b"\0" + path.read_bytes())
    return f"{checksum:08x}"


class Record:
    """A file of outcomes. Each new outcome is appended at once.

    Args:
        path: the path of the file, which may exist already.

    Attributes:
        done: the outcomes that this code has produced.

    Raises:
        ValueError: the file has other contents.
        OSError: the file cannot be read or written.
    """

    def __init__(self, path: Path) -> None:
        self.done: dict[Job, LabOutcome] = {}
        self._code = code_checksum()
        if path.exists():
            self._read(path)
        self._file = path.open("ab")

    def _read(self, path: Path) -> None:
        for line in path.read_bytes().splitlines(keepends=True):
            if not line.endswith(b"\n"):  # an interruption cut it off
                with path.open("r+b") as file:
                    file.truncate(path.stat().st_size - len(line))
                return
            try:
                entry = _decoder.decode(line)
            except msgspec.DecodeError as error:
                raise ValueError(f"{path} is no record of `quorate lab`: {error}") from error
            if entry.code == self._code:
                self.done[entry.job] = entry.outcome

    def add(self, job: Job, outcome: LabOutcome) -> None:
        self._file.write(_encoder.encode(_Line(self._code, job, outcome)) + b"\n")
        self._file.flush()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()
