"""A node that comes back under its old id with an empty data directory.

The story, found by a simulation with membership changes: 1. Node 3 lost its disk, was
removed and added again. 2. In its new directory it counted its starts from 1, and asked for the
session of its first start. 3. That session existed already, from the first start with the old
directory, and had executed writes. 4. New writes got numbers that were used before, were refused,
and the node stopped on an assertion. If the node had started more often with the old directory, it
would never have got a session.
"""

from quorate.codec.batch import OpenedSession, OpenSession
from quorate.node.in_flight.own_session import OwnSession
from quorate.node.limits import NodeLimits
from quorate.raft.configuration import NodeId
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits


def opening(data_id, boot, *, started_s=0):
    session = OwnSession(NodeId(3), boot, NodeLimits(), data_id, started_s=started_s)
    ((_, operation),) = session.take_submissions(0)
    assert isinstance(operation, OpenSession)
    return operation


def test_new_data_gets_a_new_session():
    table = SessionTable(SessionLimits())
    old = opening("old", 2)
    assert table.open_session(old, index=1, time_ms=0) == OpenedSession(1)
    for index, boot in enumerate((1, 2, 3), start=2):
        new = opening("new", boot)
        assert new.owner != old.owner
        assert table.open_session(new, index=index, time_ms=0) == OpenedSession(index)


def test_restored_backup_gets_a_new_session():
    """Otherwise its first writes would get the replies to earlier writes with the same numbers."""
    table = SessionTable(SessionLimits())
    for index, started_s in enumerate((1_800_000_000, 1_800_000_060), start=1):
        operation = opening("disk", 4, started_s=started_s)
        assert table.open_session(operation, index=index, time_ms=0) == OpenedSession(index)
    later = opening("disk", 5, started_s=1_800_000_061)
    assert table.open_session(later, index=3, time_ms=0) == OpenedSession(3)


def test_node_without_data_id():
    assert opening("", 1).owner == 3
