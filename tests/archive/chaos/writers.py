"""Clients that write all kinds of data, at a pace that leaves a small machine time for faults."""

import itertools
import random
from collections import Counter
from typing import NamedTuple

from tests.integration.load import Ledger, Workers
from tests.support.cluster import Connection
from tests.support.eventually import HANG_S

from quorate.client.clerk.blocking import Clerk
from quorate.client.core.errors import ClerkError
from quorate.protocol.addresses import parse_address
from quorate.protocol.replies import ErrorReply
from quorate.runtime.clock import wall_clock_ms
from quorate.wire.resp_client import encode_command

STORY = b"story"
PLAIN_CLIENTS = 3
PAUSE_S = 0.03
KEYS_OF_EACH_KIND = 20

_FAULT_CODES = {"UNKNOWN", "NOTEXECUTED", "NOTLEADER", "UNAVAILABLE", "TRYAGAIN", "EXECABORT"}
_SCRIPT = """
redis.call('RPUSH', KEYS[1], math.random(1000), redis.call('TIME')[2])
return redis.call('LTRIM', KEYS[1], -10, -1)"""
_LIBRARY = """#!lua name=library%d
redis.register_function('count%d', function(keys) return redis.call('INCRBY', keys[1], %d) end)"""

KINDS = (
    *("strings", "counters", "deadlines", "lists", "hashes", "sets", "sorted sets", "other types"),
    *("databases", "transactions", "scripts", "functions", "users"),
)


def commands_of(kind, rng):
    """Returns a few commands of one kind. The data stay small however often they are sent."""
    number = rng.randrange(KEYS_OF_EACH_KIND)
    key, other = f"{kind}:{number}", f"{kind}:{rng.randrange(KEYS_OF_EACH_KIND)}"
    word, value = f"w{rng.randrange(30)}", rng.randbytes(rng.randrange(400))
    life_ms = rng.choice([30, 300, 3000, 30_000, 3_600_000])
    return {
        "strings": [("SET", key, value), ("APPEND", key, word), ("DEL", other)],
        "counters": [("INCRBYFLOAT", key, rng.random()), ("INCR", f"whole {key}")],
        "deadlines": [("SET", key, value, "PX", life_ms), ("PEXPIRE", other, life_ms)],
        "lists": [("LPUSH", key, word, value[:20]), ("LTRIM", key, 0, 20), ("RPOP", other)],
        "hashes": [
            ("HSET", key, word, value[:20]),
            ("HPEXPIRE", other, life_ms, "FIELDS", 1, word),
        ],
        "sets": [("SADD", key, word, number), ("SPOP", other)],
        "sorted sets": [("ZINCRBY", key, rng.random(), word), ("ZPOPMIN", other)],
        "other types": [
            ("PFADD", "visitors", value),
            ("GEOADD", "places", rng.uniform(-180, 180), rng.uniform(-80, 80), word),
            ("SETBIT", key, rng.randrange(500), 1),
        ],
        "databases": [
            ("SELECT", 1 + number % 15),
            ("SET", other, word) if rng.randrange(10) else ("FLUSHDB",),
            ("SELECT", 0),
        ],
        "transactions": [
            ("WATCH", key),
            ("MULTI",),
            ("INCRBY", key, number),
            ("DECRBY", other, number),
            ("EXEC",),
        ],
        "scripts": [("EVAL", _SCRIPT, 1, key)],
        "functions": [
            ("FUNCTION", "LOAD", "REPLACE", _LIBRARY % (number % 3, number % 3, number)),
            ("FCALL", f"count{number % 3}", 1, key),
        ],
        "users": [("ACL", "SETUSER", f"user{number % 3}", "reset", "on", f">{word}", f"~{key}")],
    }[kind]


class Append(NamedTuple):
    """An append to the story, with the dates at which it was sent and answered, in ms."""

    sent_ms: int
    answered_ms: int


class Writers(Workers):
    """A Clerk that appends to `STORY`, and plain clients that write everything else.

    Attributes:
        ledger: of the story.
        story: its acknowledged appends, in order.
        done: how many groups of commands of each kind have succeeded.
        problems: errors that no fault explains.
    """

    def __init__(self, servers, seed):
        self.ledger = Ledger()
        self.story = []
        self.done = Counter()
        self.problems = set()
        self._servers = servers
        self._seed = seed
        super().__init__([self._tell_story, *[self._write] * PLAIN_CLIENTS])

    def _tell_story(self, client):
        with Clerk(self._servers) as clerk:
            while not self.stopping.wait(PAUSE_S):
                number, sent_ms = len(self.story), wall_clock_ms()
                try:
                    clerk.append(STORY, self.ledger.element(client, number), timeout=HANG_S)
                except ClerkError as error:
                    self.ledger.leave_open(client, number)
                    self.problems.add(f"the Clerk has failed: {error!r}")
                    return
                self.ledger.acknowledge(client, number)
                self.story.append(Append(sent_ms, wall_clock_ms()))

    def _write(self, client):
        rng = random.Random(f"{self._seed} {client}")
        for server in itertools.islice(itertools.cycle(self._servers), client, None):
            if self.stopping.wait(PAUSE_S):
                return
            try:
                with Connection(parse_address(server)) as connection:
                    while not self.stopping.wait(PAUSE_S) and self._write_once(connection, rng):
                        pass
            except OSError:
                continue  # its node was killed

    def _write_once(self, connection, rng):
        """Returns whether the connection can be used further."""
        kind = rng.choice(KINDS)
        commands = commands_of(kind, rng)
        connection.send(b"".join(encode_command(*map(_encode, words)) for words in commands))
        replies = connection.replies(len(commands))
        error = next((reply for reply in replies if isinstance(reply, ErrorReply)), None)
        if error is not None and error.code not in _FAULT_CODES:
            self.problems.add(f"{kind} were refused: {error}")
        if error is not None or len(replies) < len(commands):
            return False
        self.done[kind] += 1
        return True


def _encode(word):
    return word if isinstance(word, bytes) else str(word).encode()
