"""A read does not wait for the disks behind other clients' writes, and loses nothing by that."""

import pytest
from tests.proxy.rig import Rig

from quorate.simulator.machines.network import links_between

STALL_US = 200_000
"""How long the disks stand still. It is too short for the proxy to look for another node."""


def stall_disks(rig, duration_us=STALL_US):
    for server in rig.cluster.up:
        server.disk.stall(duration_us)


def begin_write(rig):
    stall_disks(rig)
    rig.writer.begin("INCR n")
    rig.run(0.01)


def read_beside_write(rig):
    """Returns whether the read was answered before the write."""
    begin_write(rig)
    assert rig.reader.call("GET k") == [b"v"]
    is_first = rig.reader.waited_s < 0.01
    assert isinstance(rig.writer.replies(1)[0], int)
    return is_first


def open_connections(rig):
    return sum(server.clients for server in rig.cluster.up)


@pytest.fixture
def rig():
    rig = Rig(3)
    rig.admin, rig.writer, rig.reader = rig.connect(), rig.connect(), rig.connect()
    rig.admin.call("ACL SETUSER u on >p ~* +@all; SET k v")
    rig.writer.call("AUTH u p; SET n 0")
    rig.reader.call("AUTH u p")
    return rig


@pytest.fixture
def warm_rig(rig):
    """The first read that meets a write opens the bypass."""
    read_beside_write(rig)
    return rig


def test_read_overtakes_the_write_of_another_client(warm_rig):
    assert read_beside_write(warm_rig)


def test_read_is_not_sent_together_with_the_next_write(warm_rig):
    """A node answers a read that arrives with a write only when it applies that write."""
    rig = warm_rig
    rig.writer.begin("INCR n")
    rig.run(0.000_1)
    rig.reader.call("GET k")
    rig.writer.replies(1)
    stall_disks(rig)
    rig.writer.begin("INCR n")
    assert rig.reader.call("GET k") == [b"v"]
    assert rig.reader.waited_s < 0.01


def test_clients_that_take_turns_need_no_second_connection(rig):
    dialed = rig.dialed
    assert rig.reader.call("INCR n; MGET n; INCR n; MGET n") == [1, [b"1"], 2, [b"2"]]
    assert rig.dialed == dialed


def test_read_follows_a_write_with_an_unknown_outcome():
    rig = Rig(3, timeout_us=STALL_US * 3 // 4)
    rig.writer, rig.reader, doubter = rig.connect(), rig.connect(), rig.connect()
    rig.writer.call("SET k v")
    for _ in range(2):
        stall_disks(rig, STALL_US // 4)
        rig.writer.begin("INCR n")
        rig.run(0.01)
        rig.reader.call("GET k")
        rig.writer.replies(1)
    assert rig.reader.waited_s < 0.01
    stall_disks(rig)
    doubter.begin("SET k w")
    rig.run(0.1)
    rig.writer.begin("INCR n")  # or the proxy would close the connection with the first write
    assert doubter.replies(1) == ["UNKNOWN"]
    assert doubter.call("GET k") == [b"w"]


def test_replaced_password_fails_no_read(rig):
    """The bypass cannot log in any more, and does not keep trying."""
    rig.admin.call("ACL SETUSER u <p >q")
    read_beside_write(rig)
    rig.run(2)
    dialed = rig.dialed
    assert not read_beside_write(rig)
    assert rig.dialed == dialed


def test_rejected_login_ends_both_links(warm_rig):
    rig = warm_rig
    rig.admin.call("ACL SETUSER u <p >q")
    before, sent = open_connections(rig), [each.sent for each in rig.streams]
    rig.writer.call("INCR n")
    (main,) = [each for each, was in zip(rig.streams, sent, strict=True) if each.sent > was]
    main.close()
    rig.run(0.01)
    assert rig.reader.call("GET k") == ["WRONGPASS"]
    rig.run(0.1)
    assert open_connections(rig) == before - 2


def test_closed_proxy_leaves_no_connection(warm_rig):
    warm_rig.proxy.close()
    warm_rig.run(0.1)
    assert open_connections(warm_rig) == 0


@pytest.mark.parametrize("failure", ["kill", "partition"])
def test_reads_overtake_again_after_a_failover(warm_rig, failure):
    rig, old = warm_rig, warm_rig.leader
    if failure == "kill":
        old.kill(power=False)
    else:
        rig.cluster.network.cut(links_between({old.id}, {each.id for each in rig.followers}))
    rig.run(6)
    rig.writer.call("INCR n")
    read_beside_write(rig)
    assert read_beside_write(rig)


def test_read_leaves_a_frozen_node_together_with_the_writes(warm_rig):
    rig = warm_rig
    rig.leader.pause(20_000_000)
    rig.run(3)  # the others have elected a leader
    rig.writer.begin("INCR n")
    rig.run(0.25)
    rig.reader.begin("GET k")
    rig.writer.replies(1)
    assert rig.reader.replies(1) == [b"v"]
    assert rig.reader.waited_s < 0.01


def test_writes_leave_a_node_that_a_read_has_found_frozen(warm_rig):
    rig = warm_rig
    rig.writer.begin("INCR n")
    rig.run(0.000_1)
    rig.reader.call("GET k")
    rig.writer.replies(1)
    rig.leader.pause(20_000_000)
    assert rig.reader.call("GET k") == [b"v"]
    rig.writer.call("INCR n")
    assert rig.writer.waited_s < 0.15
