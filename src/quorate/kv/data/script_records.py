"""The records kept by `script_store` and in snapshots: scripts, libraries and recent overruns.

An *overrun* is a script call that ran for a long time and was then rolled back. The work ceiling
lets a script stall the cluster for minutes, and clients retry failed calls. Overruns are therefore
remembered for a while, and retries of the same call get a much lower ceiling. Two rules keep this
from stopping work that would have finished:

- A call is identified by its script and its declared keys. Other queues can still run the same
  script with the full ceiling. But if the script has also overrun with other keys, it probably
  loops forever with any keys, and all its calls are limited.
- Retries do not extend the period. Once the cause is gone, the call gets the full ceiling again.

Overruns are replicated state, and a rollback never reverts them.
"""

from typing import Final
from zlib import crc32

import msgspec
from msgspec.structs import replace

from quorate.kv.data.deadlines import Clock
from quorate.kv.errors import printable
from quorate.kv.work import SHORT_WORK_MS

MAX_OVERRUNS: Final = 16
"""The number of overruns remembered. A new one replaces the oldest."""
LEAST_PERIOD_MS: Final = 600_000
"""How long a script that has reached the ceiling is remembered, after its run."""
_PERIOD_PER_WORK: Final = 5
"""An overrun is remembered for this multiple of its work.

Repeated overruns of a call can therefore take up only a sixth of the cluster's time.
"""
MAX_SHORT_RETRIES: Final = 5
SHORTEST_WORK_MS: Final = 100
"""The ceiling after `MAX_SHORT_RETRIES`, so that a tight retry loop cannot starve other clients."""


class SavedScript(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """A cached script."""

    source: bytes
    flags: tuple[str, ...] | None
    """The flags in its first line; None if that line does not begin with `#!`."""
    is_loaded: bool
    """Whether the script was added by `SCRIPT LOAD`."""


class Function(msgspec.Struct, frozen=True, array_like=True):
    """A function that a library has registered."""

    name: bytes
    description: bytes | None
    flags: tuple[str, ...]


class Library(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The source code passed to `FUNCTION LOAD`, and the functions that it registers."""

    name: bytes
    source: bytes
    functions: tuple[Function, ...]

    @property
    def size(self) -> int:
        """The total length of the source, the function names and the descriptions."""
        texts = [len(each.name) + len(each.description or b"") for each in self.functions]
        return len(self.source) + sum(texts)


class ScriptCall(msgspec.Struct, frozen=True, gc=False):
    """A script or function with its declared keys."""

    name: bytes  # the SHA-1 of a script, or the name of a function
    source: bytes
    database: int
    keys: list[bytes]


class Overrun(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """A call that was rolled back after running for a long time."""

    script: int  # a checksum
    keys: int  # a checksum
    name: str
    first_key: str
    index: int  # the call's log index
    until_ms: int
    retries: int = 0  # the number of retries that reached the lowered ceiling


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
        """Returns a call's lowered ceiling, if it has one. Also drops expired overruns."""
        self.records = [each for each in self.records if clock.now_ms < each.until_ms]
        found = self._find(call)
        if found is None:
            return None
        if found.index == clock.index:  # not a retry: the evictor made room and reruns the call
            self.records.remove(found)
            return None
        return SHORT_WORK_MS if found.retries < MAX_SHORT_RETRIES else SHORTEST_WORK_MS

    def note_undo(self, call: ScriptCall, clock: Clock, work_ms: int, *, is_ceiling: bool) -> None:
        """Records a call rolled back after `work_ms`, at a work ceiling or a memory limit."""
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
