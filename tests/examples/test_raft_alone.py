"""The example of Raft alone: its storage, its page, and its servers across kills."""

import contextlib
import itertools
import runpy
import textwrap

import pytest
from tests.examples.terminals import EXAMPLES, Terminals, files_of, programs_of

from quorate.raft import Configuration, Entry, EntryKind, LogWrite, Member, SnapshotMetadata

MEMBERS = Configuration(voters=(Member(1), Member(2), Member(3)))
Storage = runpy.run_path(str(EXAMPLES / "raft_alone/storage.py"))["Storage"]


def entries(*terms, first=1):
    return tuple(Entry(index, term, 0, EntryKind.DATA) for index, term in enumerate(terms, first))


@pytest.fixture
def storage():
    with contextlib.closing(Storage(":memory:", MEMBERS)) as storage:
        yield storage


def test_entries_replace_the_end_of_the_log(storage):
    storage.write(LogWrite(1, term=1, voted_for=1, entries=entries(1, 1, 1)))
    storage.write(LogWrite(2, term=2, voted_for=3, entries=entries(2, first=2)))
    durable = storage.load()
    assert (durable.term, durable.voted_for, durable.entries) == (2, 3, entries(1, 2))


@pytest.mark.parametrize(
    ("index", "term", "kept"), [(2, 1, entries(1, first=3)), (2, 2, ()), (5, 2, ())]
)
def test_snapshot_keeps_only_entries_that_continue_it(storage, index, term, kept):
    storage.write(LogWrite(1, term=2, voted_for=None, entries=entries(1, 1, 1)))
    storage.save_snapshot(SnapshotMetadata(index, term, 0, MEMBERS), b"state")
    durable = storage.load()
    assert (durable.snapshot.index, durable.snapshot_size, durable.entries) == (index, 5, kept)


def test_page_shows_the_loop_of_the_example():
    (loop,) = programs_of("README.md", EXAMPLES / "raft_alone")
    assert textwrap.indent(loop, "    ") in files_of("raft_alone")["server.py"]


def count(server):
    server.type("")
    return int(server.output.wait_for("there are").split()[2])


def write(servers, *, until):
    """Types at each server in turn, since any may lead, until there are enough lines."""
    for turn, server in enumerate(itertools.cycle(servers.values())):
        server.type(*(f"line {number} of turn {turn}" for number in range(200)))
        if (written := count(server)) >= until:
            return written
    raise AssertionError("no server runs")


@pytest.mark.processes
@pytest.mark.long
def test_committed_lines_survive_kills(tmp_path):
    files = files_of("raft_alone")
    # The UDP ports of 127.0.0.1 hold the reservations of free ports.
    files["server.py"] = files["server.py"].replace("127.0.0.1", "127.0.0.2")
    with Terminals(tmp_path, files) as terminals:
        servers = {node: terminals.python("server.py", node) for node in (1, 2, 3)}
        leader = int(servers[1].output.wait_for("the leader is").split()[-1])
        write(servers, until=1)

        servers.pop(leader).kill()
        written = write(servers, until=1300)

        returned = servers[leader] = terminals.python("server.py", leader)
        assert count(returned) >= written
        assert any(line.startswith("restored") for line in returned.output.seen)

        for server in servers.values():
            server.kill()
        majority = [terminals.python("server.py", node) for node in (leader, leader % 3 + 1)]
        assert all(count(server) >= written for server in majority)

    printed = {line for each in (*servers.values(), *majority) for line in each.output.seen}
    numbers = [line.split(":")[0] for line in printed if line[0].isdigit()]
    assert len(numbers) == len(set(numbers)), "a number stands for one line on all servers"
