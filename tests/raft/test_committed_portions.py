"""A long committed log is handed out in portions.

The story: after a restart with 250,000 appends in their logs, servers applied all of them in one
turn. Meanwhile they handled no messages, so there were two needless elections.
"""

from tests.raft.cluster import Server

from quorate.raft.configuration import NodeId
from quorate.raft.entry import ENTRY_HEADER_BYTES, Entry, EntryKind
from quorate.raft.messages import AppendEntries
from quorate.raft.settings import Settings

ENTRY_BYTES = ENTRY_HEADER_BYTES + 5
"""The size of one entry in these tests."""


def follower_with_long_log(max_committed_bytes):
    follower = Server(settings=Settings(max_committed_bytes=max_committed_bytes))
    entries = tuple(Entry(index, 1, 0, EntryKind.DATA, b"12345") for index in range(1, 8))
    follower.raft.receive(NodeId(2), AppendEntries(1, 1, 0, 0, 7, entries), follower.now)
    return follower


def test_portions_are_bounded_and_complete():
    follower = follower_with_long_log(max_committed_bytes=2 * ENTRY_BYTES)
    portions = []
    while committed := follower.raft.take_events(follower.now).committed:
        portions.append([entry.index for entry in committed])
    assert portions == [[1, 2], [3, 4], [5, 6], [7]]


def test_large_entry_comes_alone():
    follower = follower_with_long_log(max_committed_bytes=1)
    assert [len(follower.raft.take_events(follower.now).committed) for _ in range(8)] == [
        *[1] * 7,
        0,
    ]


def test_deadline_is_now_while_entries_remain():
    follower = follower_with_long_log(max_committed_bytes=4 * ENTRY_BYTES)
    follower.raft.take_events(follower.now)
    assert follower.raft.deadline() == follower.now
    follower.raft.take_events(follower.now)
    due = follower.raft.deadline()
    assert due is not None
    assert due > follower.now
