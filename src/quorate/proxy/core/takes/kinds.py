"""Lists the kinds of take, and how each is undone."""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.waiting import STREAM_OPTIONS, blocking_command
from quorate.client.core.pops import ATTEMPT, POPS, TRANSACTION, is_pop, undo_of
from quorate.proxy.core.jobs.libraries import JobLibraries

GROUP_READ: Final = b"XREADGROUP"
_MOVE_BACK = b"""
local push = ARGV[1] == 'LEFT' and 'LPUSH' or 'RPUSH'
if not redis.acl_check_cmd(push, KEYS[1], ARGV[3]) then
  return redis.error_reply('NOPERM the user may not run ' .. push)
end
redis.call('LLEN', KEYS[1])
if redis.call('LREM', KEYS[2], ARGV[2] == 'LEFT' and 1 or -1, ARGV[3]) == 1 then
  redis.call(push, KEYS[1], ARGV[3])
end"""
"""A script is not rolled back, so it first checks the push's permission and the source's type."""


class Kind:
    """One row of the table.

    Attributes:
        undo: given the command and its reply, returns the write that puts its job back. None if the
            job is kept in `stream_entries` instead.
        guarded_keys: returns the keys in which other commands could see an undelivered job.
        needs_reader: whether the take is pointless without its reply. Otherwise a client that
            disconnects at once has `DECLINED` the reply.
    """

    def __init__(
        self,
        undo: Callable[[Words, Any], Words | None] | None,
        guarded_keys: Callable[[Words], list[bytes]],
        *,
        needs_reader: bool,
    ) -> None:
        self.undo, self.guarded_keys, self.needs_reader = undo, guarded_keys, needs_reader


class GroupRead(NamedTuple):
    """The arguments of an `XREADGROUP`."""

    group: bytes
    consumer: bytes
    limit: int
    """Its `COUNT`; 0 for no limit."""
    needs_ack: bool
    starts: dict[bytes, bytes]
    """The id after which each stream is read; `>` for new entries."""

    @classmethod
    def of(cls, command: Words) -> GroupRead | None:
        """Returns None for another command, or for a malformed one."""
        if command[0].upper() != GROUP_READ:
            return None
        position, options = 1, dict[bytes, Words]()
        while position < len(command) and (name := command[position].upper()) in STREAM_OPTIONS:
            options[name] = command[position + 1 : position + STREAM_OPTIONS[name]]
            position += STREAM_OPTIONS[name]
        rest, count = command[position + 1 :], options.get(b"COUNT") or [b"0"]
        if not rest or len(rest) % 2 or b"GROUP" not in options or name != b"STREAMS":
            return None
        if not count[0].isdigit() or len(count[0]) > 18:
            return None
        (group, consumer), half = options[b"GROUP"], len(rest) // 2
        starts = dict(zip(rest[:half], rest[half:], strict=True))
        return cls(group, consumer, int(count[0]), b"NOACK" not in options, starts)


def _move_back(move: Words, element: bytes) -> Words:
    ends = map(bytes.upper, move[3:5]) if len(move) > 4 else (b"RIGHT", b"LEFT")
    return [b"EVAL", _MOVE_BACK, b"2", *move[1:3], *ends, element]


def _no_keys(_command: Words) -> list[bytes]:
    return []


def _destination(command: Words) -> list[bytes]:
    return command[2:3]


def _streams(command: Words) -> list[bytes]:
    return [] if (read := GroupRead.of(command)) is None else [*read.starts]


def _keys_of_undo(undo: Words) -> list[bytes]:
    return undo[4:5] if undo[1] == _MOVE_BACK else []


_POP: Final = Kind(undo_of, _no_keys, needs_reader=True)
_MOVE: Final = Kind(_move_back, _destination, needs_reader=False)
_BLOCKING_MOVE: Final = Kind(_move_back, _destination, needs_reader=True)
_GROUP_READ: Final = Kind(None, _streams, needs_reader=False)
_BLOCKING_GROUP_READ: Final = Kind(None, _streams, needs_reader=True)
UNDO: Final = Kind(lambda undo, _reply: undo, _keys_of_undo, needs_reader=True)
"""A dead proxy's take, of which the journal has only the write that undoes it."""
_BY_NAME: Final[dict[bytes, Kind | None]] = {
    **dict.fromkeys(POPS, _POP),
    **dict.fromkeys([b"LMOVE", b"RPOPLPUSH"], _MOVE),
    **dict.fromkeys([b"BLMOVE", b"BRPOPLPUSH"], _BLOCKING_MOVE),
    **dict.fromkeys([GROUP_READ, TRANSACTION, b"EVALSHA"]),  # their arguments decide
}


def without_attempt(command: Words) -> Words:
    """Returns the client's own command, if this is an attempt at a blocking one."""
    return command[2:] if command[0] == ATTEMPT and len(command) > 2 else command


class Kinds:
    """Recognizes takes. Any other transaction or script keeps its effect in every ending."""

    def __init__(self, jobs: JobLibraries) -> None:
        self._jobs = jobs

    def of(self, command: Words) -> Kind | None:
        if (name := command[0].upper()) not in _BY_NAME:
            return None
        if (kind := _BY_NAME[name]) is not None:
            return kind
        if name == TRANSACTION:
            return _POP if is_pop(command) else None
        if name == GROUP_READ:
            return _GROUP_READ if blocking_command(command) is None else _BLOCKING_GROUP_READ
        rules = self._jobs.taker_of(command)  # a job library's script that only pops
        return None if rules is None else Kind(rules.put_back, _no_keys, needs_reader=True)

    def first_take(self, commands: list[Words]) -> int:
        """Returns the position of the first take, or the length if there is none."""
        for position, command in enumerate(commands):
            if self.of(command) is not None:
                return position
        return len(commands)
