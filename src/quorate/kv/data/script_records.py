"""What `script_store` and snapshots hold: scripts, libraries, and recent overruns.

An *overrun* is a call that was undone after a long run. It is kept so that its retries end early.
The ceiling on work lets a script hold up the cluster for minutes, and a client repeats a call that
has failed. So for a while, the same call gets only a short ceiling. Two rules keep that from
stopping work that would have ended:

- A call is a script with its declared keys. Other queues go on using the same script in full,
  unless it has overrun with other keys too: then it is probably endless with any.
- Retries do not extend the time. Once the cause is gone, the call gets the whole ceiling again.

Overruns are replicated state, and no undo reverts them.
"""

from typing import Final
from zlib import crc32

import msgspec
from msgspec.structs import replace

from quorate.kv.data.deadlines import Clock
from quorate.kv.errors import printable
from quorate.kv.work import SHORT_WORK_MS

MAX_OVERRUNS: Final = 16
"""A further one replaces the oldest."""
LEAST_PERIOD_MS: Final = 600_000
"""How long a script that has reached the ceiling is remembered, after its run."""
_PERIOD_PER_WORK: Final = 5
"""Any overrun is remembered for this multiple of its work, so it takes a sixth of the time."""
MAX_SHORT_RETRIES: Final = 5
SHORTEST_WORK_MS: Final = 100
"""The ceiling after `MAX_SHORT_RETRIES`: a client that never pauses would leave others no time."""


class SavedScript(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """A script."""

    source: bytes
    flags: tuple[str, ...] | None
    """The flags in its first line; None if that line does not begin with `#!`."""
    is_loaded: bool
    """Whether `SCRIPT LOAD` has sent it."""


class Function(msgspec.Struct, frozen=True, array_like=True):
    """What a library has registered."""

    name: bytes
    description: bytes | None
    flags: tuple[str, ...]


class Library(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The text of a `FUNCTION LOAD`, with its functions."""

    name: bytes
    source: bytes
    functions: tuple[Function, ...]

    @property
    def size(self) -> int:
        """The length of all its texts."""
        texts = [len(each.name) + len(each.description or b"") for each in self.functions]
        return len(self.source) + sum(texts)


class ScriptCall(msgspec.Struct, frozen=True, gc=False):
    """A script or function with its declared keys."""

    name: bytes  # the SHA-1 of a script, or the name of a function
    source: bytes
    database: int
    keys: list[bytes]


class Overrun(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """A call that was undone after a long run."""

    script: int  # a checksum
    keys: int  # a checksum
    name: str
    first_key: str
    index: int  # of its entry
    until_ms: int
    retries: int = 0  # those that have reached their lowered ceiling


class ScriptFigures(msgspec.Struct, frozen=True):
    """How many scripts, libraries and functions there are, and the length of their texts."""

    scripts: int = 0
    libraries: int = 0
    functions: int = 0
    script_bytes: int = 0
    library_bytes: int = 0
    overruns: tuple[Overrun, ...] = ()


class Overruns:
    """The recent overruns; `records` has the oldest first."""

    def __init__(self) -> None:
        self.records: list[Overrun] = []

    def ceiling_ms(self, call: ScriptCall, clock: Clock) -> int | None:
        """Returns the lowered ceiling of a call, if it has one. Forgets what has expired."""
        self.records = [each for each in self.records if clock.now_ms < each.until_ms]
        found = self._find(call)
        if found is None:
            return None
        if found.index == clock.index:  # no retry: the evictor has made room, and runs it again
            self.records.remove(found)
            return None
        return SHORT_WORK_MS if found.retries < MAX_SHORT_RETRIES else SHORTEST_WORK_MS

    def note_undo(self, call: ScriptCall, clock: Clock, work_ms: int, *, is_ceiling: bool) -> None:
        """Records that a call was undone after this much work, at a ceiling or for its memory."""
        if work_ms > SHORT_WORK_MS:
            period_ms = max(_PERIOD_PER_WORK * work_ms, LEAST_PERIOD_MS if is_ceiling else 0)
            overrun = Overrun(
                *_identify(call),
                name=printable(call.name),
                first_key=printable(call.keys[0]) if call.keys else "",
                index=clock.index,
                until_ms=clock.now_ms + work_ms + period_ms,
            )
            self.records = [*self.records, overrun][-MAX_OVERRUNS:]
        elif is_ceiling and (found := self._find(call)) is not None:
            self.records[self.records.index(found)] = replace(found, retries=found.retries + 1)

    def _find(self, call: ScriptCall) -> Overrun | None:
        script, keys = _identify(call)
        of_script = [each for each in self.records if each.script == script]
        for each in of_script:
            if each.keys == keys:
                return each
        return of_script[-1] if len(of_script) > 1 else None


def _identify(call: ScriptCall) -> tuple[int, int]:
    """Returns checksums of the script and of its keys."""
    of_keys = call.database
    for key in call.keys:
        of_keys = crc32(key, crc32(len(key).to_bytes(4), of_keys))
    return crc32(call.source, crc32(call.name)), of_keys
