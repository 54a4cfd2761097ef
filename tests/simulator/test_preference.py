"""How the simulator counts the returns of leadership to a preferred member."""

import random
from collections import Counter
from unittest.mock import Mock

import pytest

from quorate.raft.entry import EntryKind
from quorate.simulator.faults.preference import FailingPreferred
from quorate.simulator.violations import InvariantError


def leader(number, *, is_transferring):
    raft = Mock(is_leader=True, is_transferring=is_transferring, last_index=1)
    raft.log_start.index = 0
    raft.entry_at.return_value = Mock(kind=EntryKind.PREFERENCE, data=b"", time_ms=0)
    return Mock(id=number, raft=raft, happened=Counter())


def returns_counted(terms):
    """Node 1 leads each term, and node 2 has not learned that. The time allows two returns."""
    new, old = leader(1, is_transferring=False), leader(2, is_transferring=True)
    cluster = Mock(in_use=[new, old])
    cluster.settings.node.preference_wait_us, cluster.scheduler.now = 1, 3
    preferred = FailingPreferred(cluster, random.Random(1), until=10)
    for term in terms:
        old.raft.current_term, new.raft.current_term = term - 1, term
        for _ in range(5):
            preferred.after_event()
    return new.happened["returns to a preferred leader"]


def test_a_return_counts_once_although_the_old_leader_still_hands_over():
    assert returns_counted([2, 4]) == 2


def test_one_return_too_many_is_a_violation():
    with pytest.raises(InvariantError, match=r"members \[1\] 3 times"):
        returns_counted([2, 4, 6])
