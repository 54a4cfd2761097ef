"""Sends the same commands to our state machine and to a Redis, and compares the replies.

Replies keep their types of the protocol: `(b"$", b"text")`, `(b"~", [...])`, `(b",", b"1.5")`.
"""

import io
import time

from hypothesis import strategies as st
from tests.kv.server import Server

from quorate.kv.catalogue import COMMANDS
from quorate.kv.errors import RefusedError
from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_reply import encode_reply

KEYS = (b"a", b"b", b"c")
keys = st.sampled_from(KEYS)
protocols = st.sampled_from([2, 3])

_CONTENTS = {
    b"string": ("GET",),
    b"list": ("LRANGE", 0, -1),
    b"hash": ("HGETALL",),
    b"set": ("SMEMBERS",),
    b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
    b"stream": ("XRANGE", "-", "+"),
}
_UNORDERED = {b"HGETALL": 2, b"HKEYS": 1, b"HVALS": 1, b"KEYS": 1} | dict.fromkeys(
    (b"SDIFF", b"SINTER", b"SMEMBERS", b"SUNION"), 1
)
"""Replies in no particular order, and how many items belong together."""


def flat(words):
    """Returns the words of nested tuples and lists."""
    if not isinstance(words, tuple | list):
        return (words,)
    return tuple(word for part in words for word in flat(part))


def call(*parts):
    """A command; a part is a name, or a strategy for one word or for a tuple of words."""
    strategies = [st.just(part) if isinstance(part, str) else part for part in parts]
    return st.tuples(*strategies).map(flat)


def read_typed(file):
    """Reads one reply."""
    line = file.readline()
    kind, text = line[:1], line[1:-2]
    if kind in b"$=" and text != b"-1":
        return kind, file.read(int(text) + 2)[:-2]
    if kind in b"*~%" and text != b"-1":
        return kind, [read_typed(file) for _ in range(int(text) * (1 + (kind == b"%")))]
    return kind, None if kind in b"$*" else text


def _encoded(words):
    return [word if isinstance(word, bytes) else str(word).encode() for word in words]


def ordered(name, reply):
    kind, items = reply
    if name not in _UNORDERED or not isinstance(items, list):
        return reply
    return kind, sorted(zip(*[iter(items)] * _UNORDERED[name], strict=True))


class Comparison:
    """An empty state machine beside an empty Redis.

    `comparable` takes the name of a command and its reply, and returns what has to be equal.
    """

    def __init__(self, redis, protocol, comparable=ordered):
        self._comparable = comparable
        self.server, self._redis, self._protocol = Server(), redis, protocol
        redis.execute_with(read_typed, "RESET")
        redis.execute_with(read_typed, "HELLO", protocol)
        redis.execute_with(read_typed, "FLUSHALL")

    def _typed(self, reply):
        return read_typed(io.BytesIO(encode_reply(reply, self._protocol)))

    def replies(self, *words):
        """Returns our reply to a command, and that of Redis."""
        words = _encoded(words)
        command = COMMANDS[words[0]]
        self.server.now_ms = max(self.server.now_ms, time.time_ns() // 1_000_000)
        try:
            command.syntax.parse(words)
            reply = (self.server.write if command.is_write else self.server.read)(*words)
        except RefusedError as error:
            reply = ErrorReply(error.code, error.text)
        theirs = self._redis.execute_with(read_typed, *words)
        return self._comparable(words[0], self._typed(reply)), self._comparable(words[0], theirs)

    def check(self, *words):
        """Executes a command on both; returns the reply, which has to be the same."""
        ours, theirs = self.replies(*words)
        assert ours == theirs, f"{words}: we answer {ours}, Redis {theirs}"
        return ours

    def check_transaction(self, calls):
        """Executes those commands as a transaction that have the right number of arguments."""
        calls = [words for words in map(_encoded, calls) if _can_be_queued(words)]
        for words in (["MULTI"], *calls):
            self._redis.execute_with(read_typed, *words)
        _, theirs = self._redis.execute_with(read_typed, "EXEC")
        _, ours = self._typed(self.server.transact(*calls))
        for words, one, other in zip(calls, ours, theirs, strict=True):
            assert self._comparable(words[0], one) == self._comparable(words[0], other), words

    def check_data(self):
        """Compares all keys; and a server that is restored from a snapshot has to be equal."""
        _, found = self.check("KEYS", "*")
        restored = self.server.restart()
        assert restored.machine.digest() == self.server.machine.digest()
        for ((_, key),) in found:
            name, *arguments = _CONTENTS[self.check("TYPE", key)[1]]
            self.check(name, key, *arguments)
            self.check("PEXPIRETIME", key)
            assert restored.read("MEMORY", "USAGE", key) == self.server.read("MEMORY", "USAGE", key)


def _can_be_queued(words):
    try:
        COMMANDS[words[0]].syntax.check_length(words)
    except RefusedError:
        return False
    return True
