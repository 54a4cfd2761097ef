"""Collections for benchmarks, and a state machine that takes commands without a node."""

from collections.abc import Iterable, Iterator

from quorate.kv.catalogue import COMMANDS
from quorate.kv.formats.entries import LoggedCommand, decode_reply, encode_request
from quorate.kv.machine import KeyValueMachine
from quorate.kv.reads import read
from quorate.protocol.replies import ErrorReply, Reply
from quorate.wire.announcement import LEVELS

KINDS = ("list", "hash", "set", "zset")
MEMBERS_PER_COMMAND = 500
_SOME_UNIX_MS = 1_767_000_000_000


def member(number: int) -> bytes:
    """Returns a member of 16 bytes."""
    return b"member:%09d" % number


def adding(kind: str, key: bytes, numbers: Iterable[int]) -> list[bytes]:
    """Returns the command that adds some members. The values of a hash have 16 bytes too."""
    match kind:
        case "hash":
            return [b"HSET", key, *(member(number) for number in numbers for _ in range(2))]
        case "zset":
            return [b"ZADD", key, *(word for n in numbers for word in (b"%d" % n, member(n)))]
        case _:
            return [b"RPUSH" if kind == "list" else b"SADD", key, *map(member, numbers)]


def filling(kind: str, key: bytes, members: int) -> Iterator[list[bytes]]:
    """Yields the commands that make a collection."""
    for first in range(0, members, MEMBERS_PER_COMMAND):
        yield adding(kind, key, range(first, min(first + MEMBERS_PER_COMMAND, members)))


def typical_member(kind: str, number: int) -> bytes:
    """Returns a profile's field, a user id, a rate limiter's request or a job id."""
    scattered = (number + 1) * 6_180_339 % 10**7
    match kind:
        case "hash":
            return b"field%d" % number
        case "set":
            return b"%d" % scattered
        case "zset":
            return b"%d-%06x" % (_SOME_UNIX_MS + number, scattered)
        case _:
            return b"job:%016x" % scattered


def typical_key(kind: str, key: bytes, size: int) -> list[bytes]:
    """Returns the command that creates a collection. Values have 12 bytes, and scores are times."""
    words = adding(kind, key, ())
    for number in range(size):
        if kind == "zset":
            words.append(b"%d" % (_SOME_UNIX_MS + number))
        words.append(typical_member(kind, number))
        if kind == "hash":
            words.append(b"value-%06d" % number)
    return words


class LoneMachine:
    """Executes commands at the latest level. None may fail."""

    def __init__(self) -> None:
        self.machine = KeyValueMachine()
        self.machine.enter(index=1, date_ms=1, level=LEVELS.highest)

    def execute(self, words: list[bytes]) -> Reply:
        if COMMANDS[words[0]].is_write:
            reply = decode_reply(self.machine.apply(encode_request(LoggedCommand(0, "", words))))
        else:
            reply = self.machine.query(read(*words))
        assert not isinstance(reply, ErrorReply), (words[:5], reply)
        return reply
