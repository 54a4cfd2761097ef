"""The data that earlier releases of Quorate have written for a class keeps its meaning."""

import gzip
from decimal import Decimal

import msgspec
import pytest
from tests.classes.versions.recorded import ODDITIES, SAMPLES, Point, Sample, release
from tests.classes.versions.releases import host_of

from quorate.classes.machine import ClassMachine
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.sessions import SessionTable
from quorate.replica.settings import SessionLimits
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.wire.announcement import LEVELS


def new_state():
    machine = ClassMachine(host_of(release(2)))
    return ReplicatedState(machine, SessionTable(SessionLimits()), latest_level=LEVELS.highest)


@pytest.mark.parametrize("path", sorted(SAMPLES.glob("*.msgpack")), ids=lambda path: path.stem)
def test_the_log_and_each_snapshot_give_the_recorded_states(path):
    sample = msgspec.msgpack.decode(path.read_bytes(), type=Sample)
    for start in (0, *sample.snapshots):
        state = new_state()
        for section in sample.snapshots[start][0] if start else ():
            state.restore(section)
        for entry in sample.entries[start:]:
            state.apply(entry)
            if entry.index in sample.snapshots:
                assert state.digest() == sample.snapshots[entry.index][1]
        library = state.machine.instance
        first, second = library.books.values()
        assert (first.title, first.price, first.shelf) == ("first", Decimal("1.50"), Point(2))
        assert library.recent[1] is second
        assert library.oddities[:2] == [2**70, ODDITIES]


@pytest.mark.long
def test_nodes_of_level_8_start_on_their_files():
    pytest.importorskip("pydantic")
    from tests.classes.versions import recorded_nodes as nodes  # noqa: PLC0415 - needs pydantic

    data = gzip.decompress(nodes.SAMPLE.read_bytes())
    sample, cluster = msgspec.msgpack.decode(data, type=nodes.RecordedNodes), nodes.new_cluster()
    for node, files in sample.files.items():
        cluster.crash(cluster[node])
        disk = cluster[node].disk.files = MemoryDisk()
        for name, contents in files.items():
            disk.create(name).write_at(0, contents)
        cluster.restart(cluster[node])
    for words, reply in sample.calls:
        assert nodes.ask(cluster, *words) == reply
    (_, added), (_, skipped) = sample.calls[:2]
    assert nodes.HOST.result_of(added) == nodes.VALUES[0]
    with pytest.raises(MemoryError):
        nodes.HOST.result_of(skipped)
    for node in sample.files:
        machine = cluster[node].node.state.machine
        assert (machine.instance.services, machine.digest()) == ([nodes.VALUES] * 2, sample.digest)
