"""Nothing that is local to a node changes what an entry does.

The same entries go to a plain machine and to a busy one. If their counted work differed, nodes
would end an entry at different commands.
"""

import random
from itertools import islice
from typing import get_args

import pytest
from tests.fuzz.drawn_writes import (
    FIRST_CALLS,
    KEYS,
    READS,
    draw_settings,
    draw_words,
    draw_write,
    writes_of_nodes,
)
from tests.kv.server import START_MS
from tests.support.defragmentation import defragment_for_ever
from tests.support.slice_timers import run_in_slices
from tests.support.soak import new_seeds

from quorate.kv.acl.user_changes import SetUser
from quorate.kv.catalogue import COMMANDS
from quorate.kv.commands.keys import INTERNAL
from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.formats.entries import (
    Attempt,
    LoggedCommand,
    LoggedTransaction,
    LongTransaction,
    encode_request,
)
from quorate.kv.formats.section import KeyspaceHash
from quorate.kv.formats.short_writes import ShortWrite
from quorate.kv.machine import KeyValueMachine
from quorate.kv.reads import Query, TransactionQuery
from quorate.kv.writes import AnyWrite
from quorate.wire.announcement import LEVELS

ENTRIES = 200


class BusyNode:
    """A machine under every influence that a node has on it."""

    def __init__(self, rng, level):
        self._rng, self._level = rng, level
        self._interest = KeyInterest()
        for key in rng.choice(([None], KEYS[::2])):
            self._interest.add(key)
        self._walk = iter(())
        self._use(KeyValueMachine(steps_per_pause=50))

    def _use(self, machine):
        self.machine = machine
        self._moves = defragment_for_ever(machine)
        machine.listen()
        machine.report_keys(self._interest)

    def apply(self, write, now_ms):
        """Applies a write behind reads, for a tracker, and pauses wherever it can."""
        for _ in range(self._rng.randrange(3)):
            self._read(now_ms)
        marks = [self._rng.choice((b"0", b"7")) for _ in ("reader", "writer")]
        self.machine.query(Query(INTERNAL.commands[b"AUTHOR"], [b"AUTHOR", *marks]))
        return run_in_slices(lambda: self.machine.apply(write), self._look_in)[0]

    def _look_in(self):
        self.machine.take_events()
        self.machine.figures(is_entry_open=True)

    def _read(self, now_ms):
        rng, words = self._rng, draw_words(self._rng, READS, now_ms)
        database, reader = rng.randrange(2), rng.choice((0, 7))
        query = Query(COMMANDS[words[0]], words, database, 2**20, "", touches=True, reader=reader)
        transaction = encode_request(LoggedTransaction("", [], [(0, words)]))
        self.machine.set_date(now_ms + rng.choice((0, 5_000)))
        self.machine.query(rng.choice((query, TransactionQuery(query, transaction))))

    def end_entry(self, index, now_ms):
        """Does what a node may do between two entries."""
        rng, machine = self._rng, self.machine
        machine.free()
        list(islice(self._moves, rng.choice((0, 1, 2, 5, 300))))
        machine.figures(is_entry_open=False)
        if rng.random() < 0.3:
            self._walk = machine.snapshot()
        list(islice(self._walk, rng.randrange(2)))
        if rng.random() < 0.1:
            restored = KeyValueMachine(steps_per_pause=50)
            restored.enter(index=index, date_ms=now_ms, level=self._level)
            for section in machine.snapshot():
                restored.restore(section)
            self._walk = iter(())
            self._use(restored)


def contents(machine):
    hashed = KeyspaceHash()
    for section in machine.snapshot():
        list(hashed.add(section))
    return hashed.digest()


def first_writes(rng):
    return [
        *(encode_request(LoggedCommand(0, "", words)) for words in FIRST_CALLS),
        encode_request(LoggedCommand(0, "", b"QUORATE.FEED ADD quorate:feed:s s 20".split())),
        encode_request(SetUser("", b"ann", [b"on", b"+@all", b"~*"])),
        encode_request(draw_settings(rng)),
    ]


@pytest.mark.long
@pytest.mark.parametrize(
    ("level", "seed"),
    [
        (LEVELS.highest, 0),
        *new_seeds(19, LEVELS.highest),
        *new_seeds(3, 6),
    ],
)
def test_busy_node_applies_entries_as_a_plain_one_does(level, seed):
    rng, now_ms = random.Random(seed), START_MS
    plain, busy = KeyValueMachine(), BusyNode(rng, level)
    for index in range(1, ENTRIES):
        now_ms += rng.choice((0, 1, 2, 500))
        for machine in (plain, busy.machine):
            machine.enter(index=index, date_ms=now_ms, level=level)
        writes = [draw_write(rng, index, now_ms) for _ in range(rng.randrange(1, 5))]
        for write in writes if index > 1 else first_writes(rng):
            assert busy.apply(write, now_ms) == plain.apply(write), write[:200]
            assert busy.machine.entry_steps == plain.entry_steps, write[:200]
        busy.end_entry(index, now_ms)
        if index % 10 == 0:
            assert busy.machine.digest() == plain.digest()
    assert busy.machine.digest() == plain.digest()
    assert contents(busy.machine) == contents(plain)


def test_every_kind_of_write_is_drawn():
    rng = random.Random(0)
    calls = {LoggedCommand, LoggedTransaction, LongTransaction, Attempt, *get_args(ShortWrite)}
    others = {type(write) for _ in range(100) for write in writes_of_nodes(rng, 1)}
    assert calls | others == set(get_args(AnyWrite))
