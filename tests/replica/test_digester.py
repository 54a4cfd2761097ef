"""A digest leaves most of the time to clients, also on a slow processor."""

from itertools import repeat

import pytest

from quorate.kv.formats.section import KeyspaceHash
from quorate.raft.entry import Entry, EntryKind
from quorate.replica.digester import Digester
from quorate.replica.settings import SnapshotSettings
from quorate.replica.snapshot_taker import SnapshotTaker

SECOND = 1_000_000
TURN_US = 100


@pytest.mark.parametrize("step_us", [500, 1_000, 4_000])
def test_steps_take_at_most_a_fifth_of_a_busy_node(step_us):
    now = spent_us = 0

    def sections():
        nonlocal now, spent_us
        for section in repeat(b""):
            now += step_us
            spent_us += step_us
            yield section

    digester = Digester(1, SnapshotTaker(SnapshotSettings()), KeyspaceHash, (0, 0))
    digester.begin(Entry(index=1, term=1, time_ms=0, kind=EntryKind.COMPARISON, data=b""), sections)
    while now < SECOND:
        digester.advance(now, hurries=False)
        now += TURN_US
    assert 0.1 < spent_us / now <= 0.2
