"""Links between nodes: made, refused, broken and made again, over real sockets.

`test_peer_admission.py` tests which nodes are accepted, and at which addresses.
"""

import asyncio
import contextlib
import logging
import random
import socket
import struct
import sys
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import msgspec
import pytest
from tests.support.event_loops import stepped

from quorate.codec.peer import encode_message
from quorate.protocol.status import LinkFailure
from quorate.raft.configuration import Configuration, Member, Membership, NodeId
from quorate.raft.messages import Forward, PeerMessage, RequestVote
from quorate.server.peers import connection as peer_connection
from quorate.server.peers import links
from quorate.server.peers.connection import HANDSHAKE_TIMEOUT_S, MAX_UNSENT_BYTES
from quorate.server.peers.links import FIRST_BACKOFF_S, LONGEST_BACKOFF_S, PeerLinks
from quorate.simulator.machines.memory_disk import MemoryDisk
from quorate.storage.store import Store
from quorate.wire.peer_hello import Hello
from quorate.wire.peer_link import PeerConnection

MIB = 1024 * 1024
ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)


def committed(configuration: Configuration, index: int) -> Membership:
    return Membership(configuration, index, configuration, index)


class Peer:
    """One server's links, and what they have reported."""

    def __init__(
        self, node, members, *, data_id="", given_addresses=None, connect_address=str, tls=None
    ):
        self.tls = tls
        self.node = node
        self.messages: asyncio.Queue[tuple[NodeId, PeerMessage]] = asyncio.Queue()
        self.changes: asyncio.Queue[tuple[NodeId, bool]] = asyncio.Queue()
        self.carrying: asyncio.Queue[tuple[NodeId, bool]] = asyncio.Queue()
        self.signs_of_life: Counter[NodeId] = Counter()
        self.failures: dict[NodeId, str] = {}
        self.has_failed = asyncio.Event()
        self.is_refused = asyncio.Event()
        self.identified: dict[NodeId, str] = {}
        self.told_of_removal = asyncio.Event()
        self.members = members
        self.address = next((m.peer_address for m in members if m.id == node), "")
        self.hello = Hello(
            cluster_id="c",
            sender=node,
            to=None,
            data_id=data_id or f"data of {node}",
            boot=1,
            client_address="",
            peer_address=self.address,
        )
        disk = MemoryDisk()
        Store.initialize(
            disk, cluster_id="c", node=node, data_id=self.hello.data_id, members=members
        )
        self.store = Store.open(disk)
        self._given_addresses = given_addresses
        self._way_to = connect_address

    async def start(self):
        """Listens, and connects to the others."""
        self.links = PeerLinks(
            self.hello,
            committed(Configuration(self.members), 0),
            store=self.store,
            rng=random.Random(self.node),
            given_addresses=self._given_addresses,
            connect_address=self._way_to,
            tls=self.tls,
        )
        # As in production: a server that is called back at once already finds the port open.
        listening = socket.create_server(place_of(self.address), reuse_port=True)
        self.links.start(self)
        self._server = await asyncio.get_running_loop().create_server(
            self.links.incoming_protocol, sock=listening
        )

    async def stop(self):
        self._server.close()
        await self.links.close()
        await self._server.wait_closed()

    def received(self, sender, messages):
        for message in messages:
            self.messages.put_nowait((sender, message))

    def link_changed(self, peer, *, up):
        self.changes.put_nowait((peer, up))

    def link_carries(self, peer, *, is_carrying):
        self.carrying.put_nowait((peer, is_carrying))

    def sign_of_life(self, peer):
        self.signs_of_life[peer] += 1

    def acknowledged_by(self, _peer):
        return None

    def link_made(self, peer):
        self.failures.pop(peer, None)

    def link_failed(self, peer, failure, code):
        is_refused = code in (LinkFailure.REFUSED, LinkFailure.DATA_LOST)
        self.failures[peer] = failure
        (self.is_refused if is_refused else self.has_failed).set()

    def peer_announced(self, hello):
        pass

    def peer_identified(self, peer, data_id):
        self.identified[peer] = data_id

    def removed(self):
        self.told_of_removal.set()

    async def await_change(self, peer, *, up):
        while await self.changes.get() != (peer, up):
            pass


def place_of(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


@contextlib.asynccontextmanager
async def running(*peers: Peer) -> AsyncIterator[None]:
    for peer in peers:
        await peer.start()
    try:
        yield
    finally:
        for peer in peers:
            await peer.stop()


@pytest.fixture
def members() -> Iterator[tuple[Member, ...]]:
    """Three servers with ports that nothing else gets, whether or not they run.

    Ports that were only found to be free were in use a moment later when many suites ran side by
    side. So a socket that does not listen holds each port; only a socket with SO_REUSEPORT can
    listen there besides.
    """
    with contextlib.ExitStack() as holders:
        members = []
        for node in (ONE, TWO, THREE):
            holder = holders.enter_context(socket.socket())
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            holder.bind(("127.0.0.1", 0))
            members.append(Member(node, f"127.0.0.1:{holder.getsockname()[1]}"))
        yield tuple(members)


@pytest.fixture(autouse=True)
def patient_handshakes(request, monkeypatch):
    """In real time no handshake times out because the machine is busy."""
    if request.node.get_closest_marker("asyncio").kwargs != stepped.kwargs:
        for module in (links, peer_connection):
            monkeypatch.setattr(module, "HANDSHAKE_TIMEOUT_S", 600.0)


def vote(number: int) -> RequestVote:
    return RequestVote(number, 1, 0, 0)


@pytest.mark.long
async def test_messages_arrive_in_order(members):
    one, two = Peer(ONE, members), Peer(TWO, members)
    async with running(one, two):
        await one.await_change(TWO, up=True)
        await two.await_change(ONE, up=True)
        for number in range(1, 1001, 2):
            one.links.send(TWO, [vote(number), vote(number + 1)])
        two.links.send(ONE, [vote(7)])
        received = [await two.messages.get() for _ in range(1000)]
        assert received == [(ONE, vote(number)) for number in range(1, 1001)]
        assert await one.messages.get() == (TWO, vote(7))
        assert one.identified == one.store.identity.peer_data_ids == {TWO: "data of 2"}


@pytest.mark.long
async def test_large_messages_arrive(members):
    one, two = Peer(ONE, members[:2]), Peer(TWO, members[:2])
    large = Forward(id=1, term=1, data=random.Random(1).randbytes(3 * MIB))
    async with running(one, two):
        await one.await_change(TWO, up=True)
        await two.await_change(ONE, up=True)
        assert await one.carrying.get() == (TWO, False)
        one.links.send(TWO, [large, vote(2)])
        received = [await two.messages.get() for _ in range(2)]
        assert sorted(message.id for _, message in received) == [1, 2]
        assert (ONE, large) in received
        assert received[0] == (ONE, vote(2))
        assert await one.carrying.get() == (TWO, True)
        assert await one.carrying.get() == (TWO, False)
        assert one.signs_of_life[TWO] > 1
        assert two.signs_of_life[ONE] > 1


@pytest.mark.long
@pytest.mark.parametrize("connects_back", [False, True])
async def test_receipts_of_a_node_that_does_not_answer_are_no_sign_of_life(members, connects_back):
    way_back = str if connects_back else lambda _: members[2].peer_address
    one, two = Peer(ONE, members[:2]), Peer(TWO, members[:2], connect_address=way_back)
    async with running(one, two):
        await one.await_change(TWO, up=True)
        if connects_back:
            await two.await_change(ONE, up=True)
        one.links.send(TWO, [Forward(id=1, term=1, data=b"small")])
        one.links.send(TWO, [Forward(id=2, term=1, data=bytes(100_000))])
        while await one.carrying.get() != (TWO, True):
            pass
        assert await one.carrying.get() == (TWO, False)
        assert not one.signs_of_life


@pytest.mark.long
async def test_connections_may_lead_elsewhere(members):
    # Node 2 listens at its address, but node 1 is told to connect to another one.
    unused = members[2].peer_address
    one, two = Peer(ONE, members[:2], connect_address=lambda _: unused), Peer(TWO, members[:2])
    async with running(two, one):
        await two.await_change(ONE, up=True)
        await one.has_failed.wait()
        assert one.failures[TWO].startswith(f"{two.address}: ")


@pytest.mark.long
async def test_messages_without_a_link_are_dropped(members):
    one, two = Peer(ONE, members), Peer(TWO, members)
    async with running(one):
        one.links.send(TWO, [vote(1)])
        one.links.send(THREE, [vote(1)])
        async with running(two):
            await one.await_change(TWO, up=True)
            one.links.send(TWO, [vote(2)])
            assert await two.messages.get() == (ONE, vote(2))


@pytest.mark.long
async def test_a_lost_link_is_made_again(members):
    one, two = Peer(ONE, members), Peer(TWO, members)
    async with running(one):
        for number in range(1, 4):
            async with running(two):
                await one.await_change(TWO, up=True)
                one.links.send(TWO, [vote(number)])
                assert await two.messages.get() == (ONE, vote(number))
            await one.await_change(TWO, up=False)


@pytest.mark.long
async def test_a_caller_is_called_back_at_once(members, monkeypatch):
    # Two servers had been restarted one after the other. The new leader needed the second one for a
    # majority, and waited before it tried to connect again.
    monkeypatch.setattr(links, "FIRST_BACKOFF_S", 600.0)
    monkeypatch.setattr(links, "LONGEST_BACKOFF_S", 600.0)
    one, two = Peer(ONE, members), Peer(TWO, members)
    async with running(one):
        await one.has_failed.wait()
        async with running(two):
            await one.await_change(TWO, up=True)


@pytest.mark.long
async def test_a_second_connection_replaces_the_first(members):
    # The server may have restarted, and the loss of the first one not have been noticed.
    one, two = Peer(ONE, members), Peer(TWO, members)
    async with running(one):
        first_reader, _ = await call(one, two.hello)
        second_reader, second_writer = await call(one, two.hello)
        assert await first_reader.read() != b"", "the greeting, and then the end"
        second = PeerConnection(msgspec.structs.replace(two.hello, to=ONE))
        second.greet()
        second.receive(await second_reader.read(4096))
        second.accept()
        second_writer.write(second.send([vote(1)], 0))
        assert await one.messages.get() == (TWO, vote(1))
        second_writer.close()


async def call(peer: Peer, hello: Hello) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connects to a server without links of its own."""
    reader, writer = await asyncio.open_connection(*place_of(peer.address))
    writer.write(PeerConnection(msgspec.structs.replace(hello, to=peer.node)).greet())
    return reader, writer


async def test_a_refusal_is_logged_once(members, caplog):
    caplog.set_level(logging.WARNING, "quorate")
    one, two = Peer(ONE, members), Peer(TWO, members)
    one.store.remember_peer(TWO, "the data that it lost")
    async with running(one, two):
        for _ in range(3):
            # Each connection of `one` goes well at first, as far as `two` can tell.
            await two.await_change(ONE, up=False)
        assert one.changes.empty()
    assert sum("refused: node 2 has lost its data" in line for line in caplog.messages) == 1
    assert sum(": node 1 refuses this server" in line for line in caplog.messages) == 1
    # When `two` connects, it is refused before it knows which server is there.
    address = "the server at the address of node 1 refuses"
    assert sum(address in line for line in caplog.messages) == 1


@pytest.mark.long
async def test_a_refusal_is_reported_to_both(members):
    known = msgspec.structs.replace(members[1], data_id="data of 2")
    one, two = Peer(ONE, (members[0], known)), Peer(TWO, members[:2], data_id="new data")
    async with running(one):
        await one.has_failed.wait()
        assert not one.is_refused.is_set(), "no server was there"
        async with running(two):
            await one.is_refused.wait()
            await two.is_refused.wait()
            assert "refused: node 2 has lost its data" in one.failures[TWO]
            assert "refuses this server: node 2 has lost its data" in two.failures[ONE]


@pytest.mark.long
async def test_a_non_member_has_links_while_it_runs(members):
    one, other = Peer(ONE, members[:1]), Peer(THREE, members)
    async with running(one):
        async with running(other):
            await one.await_change(THREE, up=True)
            one.links.send(THREE, [vote(1)])
            assert await other.messages.get() == (ONE, vote(1))
        await one.await_change(THREE, up=False)
        await until(lambda: "peer-3" not in {task.get_name() for task in asyncio.all_tasks()})
        assert one.failures[THREE] == "it is not a member"


@pytest.mark.long
async def test_a_removed_member_is_told_so(members, caplog):
    caplog.set_level(logging.WARNING, "quorate")
    one, two = Peer(ONE, members[:1]), Peer(TWO, ())
    two.address = members[1].peer_address
    async with running(one, two):
        both = Configuration((members[0],)).with_learner(members[1], promote=True)
        one.links.members_changed(Membership(both, 1, both.without(TWO), 0))
        await one.await_change(TWO, up=True)
        await two.await_change(ONE, up=True)
        known = both.with_member(msgspec.structs.replace(members[1], data_id="data of 2"))
        one.links.members_changed(committed(known, 2))
        gone = known.without(TWO)
        one.links.members_changed(Membership(gone, 3, known, 2))
        one.links.send(TWO, [vote(1)])
        assert await two.messages.get() == (ONE, vote(1)), "it may be needed to commit that"
        one.links.members_changed(committed(gone, 3))
        await two.told_of_removal.wait()
        one.links.send(TWO, [vote(2)])
        assert await two.messages.get() == (ONE, vote(2)), "the answer to an earlier message"
        assert two.changes.empty()
        await two.await_change(ONE, up=False)
    assert any("node 2 was removed from the cluster" in line for line in caplog.messages)


@pytest.mark.long
async def test_the_operators_addresses_are_tried(members):
    (_, _, elsewhere) = members
    one = Peer(ONE, members[:2], given_addresses={TWO: elsewhere.peer_address})
    two = Peer(TWO, (), data_id="data of 2")
    two.address = elsewhere.peer_address
    async with running(one, two):
        await one.await_change(TWO, up=True)


@pytest.mark.long
async def test_an_attempt_elsewhere_is_abandoned(members):
    # The server is started again while an attempt at another of its addresses gets no answer.
    with listening_as(members[2]) as silent:
        one = Peer(ONE, members[:2], given_addresses={TWO: members[2].peer_address})
        two, again = Peer(TWO, members[:2]), Peer(TWO, members[:2])
        again.hello = msgspec.structs.replace(two.hello, boot=2, life="the second")
        await two.start()  # first, or else the other address comes next at once
        async with running(one):
            await one.await_change(TWO, up=True)
            await two.await_change(ONE, up=True)
            await two.stop()
            called, _ = await asyncio.get_running_loop().sock_accept(silent)
            with called:
                async with running(again):
                    await one.await_change(TWO, up=True)


@pytest.mark.long
async def test_only_the_sending_link_is_reported(members):
    one, two = Peer(ONE, members[:2]), Peer(TWO, members[:2])
    async with running(one, two):
        await one.await_change(TWO, up=True)
        await two.await_change(ONE, up=True)
        reader, writer = await call(one, two.hello)
        again = PeerConnection(msgspec.structs.replace(two.hello, to=ONE))
        while again.hello is None:
            again.receive(await reader.read(4096))
        writer.close()
        await one.await_change(TWO, up=False)  # a hint, which may be wrong
        assert one.failures == {}


@pytest.mark.long
@pytest.mark.parametrize("host", ["no..host", 64 * "x", "no\0host"])
async def test_an_impossible_host_is_tried_again(members, host):
    # Such a name is not even looked up. The operator may have mistyped it, or a caller made it up.
    nowhere = msgspec.structs.replace(members[1], peer_address=f"{host}:1")
    one, two = Peer(ONE, (members[0], nowhere)), Peer(TWO, members[1:2])
    async with running(one, two):
        await one.has_failed.wait()
        assert one.failures[TWO].startswith(f"{host}:1: ")
        one.links.members_changed(committed(Configuration(members[:2]), 1))
        await one.await_change(TWO, up=True)


async def accept_by_hand(listening: socket.socket, hello: Hello):
    """Accepts a server's connection and says that this is another one."""
    loop = asyncio.get_running_loop()
    accepted, _ = await loop.sock_accept(listening)
    connection = PeerConnection(hello)
    connection.receive(await loop.sock_recv(accepted, 4096))
    await loop.sock_sendall(accepted, connection.greet())
    connection.accept()
    return accepted, connection


@pytest.mark.long
async def test_a_slow_reader_loses_messages(members):
    one = Peer(ONE, members)
    message = Forward(1, 1, bytes(8 * MIB))
    most = MAX_UNSENT_BYTES // len(encode_message(message)) + 2  # one more is under way
    loop = asyncio.get_running_loop()
    with listening_as(members[1]) as listening:
        async with running(one):
            accepted, connection = await accept_by_hand(listening, Peer(TWO, members).hello)
            with accepted:
                await one.await_change(TWO, up=True)
                for _ in range(most + 5):
                    one.links.send(TWO, [message])
                received: list[PeerMessage] = []

                async def read():
                    received.extend(connection.receive(await loop.sock_recv(accepted, MIB)))
                    await loop.sock_sendall(accepted, connection.take_output(0))

                while len(received) < 3:  # then there is room again
                    await read()
                last = Forward(2, 1, b"")
                one.links.send(TWO, [last])
                while received[-1] != last:
                    await read()
                assert most - 3 <= len(received) - 1 <= most


@pytest.mark.long
async def test_a_small_node_sends_heartbeats_while_a_large_message_waits(members):
    one, two = Peer(ONE, members), Peer(TWO, members)
    one.hello = msgspec.structs.replace(one.hello, memory_bytes=96 * MIB)
    async with running(one, two):
        await one.await_change(TWO, up=True)
        one.links.send(TWO, [Forward(1, 1, bytes(16 * MIB))])
        one.links.send(TWO, [vote(1)])
        assert await two.messages.get() == (ONE, vote(1))


@pytest.mark.skipif(sys.platform != "linux", reason="the limit is one of Linux")
@pytest.mark.long
async def test_a_silent_machine_ends_a_busy_link(members, monkeypatch):
    """TCP alone would wait for a quarter of an hour; `test_network.py` has a network that fails."""
    monkeypatch.setattr(peer_connection, "UNACKNOWLEDGED_S", 0.5)
    one = Peer(ONE, members)
    with listening_as(members[1]) as listening:
        async with running(one):
            accepted, _ = await accept_by_hand(listening, Peer(TWO, members).hello)
            with accepted:
                await one.await_change(TWO, up=True)
                one.links.send(TWO, [Forward(1, 1, bytes(8192))] * 8192)  # too small for pieces
                await one.await_change(TWO, up=False)


TCP_REPAIR = 19  # `include/uapi/linux/tcp.h`


def vanish(connection: socket.socket) -> None:
    """Ends a connection as a loss of power does: nothing is sent."""
    try:
        connection.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
    except PermissionError:
        pytest.skip("connections cannot be made to vanish here: CAP_NET_ADMIN is missing")
    connection.close()


@pytest.mark.skipif(sys.platform != "linux", reason="only there connections can vanish")
@pytest.mark.long
async def test_a_failed_machine_ends_an_idle_link(members):
    """Followers send each other nothing; and the node may be about to start elsewhere."""
    one = Peer(ONE, members)
    with listening_as(members[1]) as listening:
        async with running(one):
            accepted, _ = await accept_by_hand(listening, Peer(TWO, members).hello)
            await one.await_change(TWO, up=True)
            vanish(accepted)
            await one.await_change(TWO, up=False)


# --------------------------------------------------------------------- DNS that is out of date

OLD_HOST = "127.0.0.9"
on_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs several loopback addresses")


@pytest.fixture
def stale(monkeypatch):
    """Returns a `connect_address` with which the given members' names lead to `OLD_HOST`."""
    look_up = socket.getaddrinfo

    def cached(host, *arguments, **options):
        return look_up(OLD_HOST if host == "stale.test" else host, *arguments, **options)

    def about(*moved):
        names = {m.peer_address: f"stale.test:{place_of(m.peer_address)[1]}" for m in moved}
        return lambda address: names.get(address, address)

    monkeypatch.setattr(socket, "getaddrinfo", cached)
    monkeypatch.setattr(links, "HINT_DELAY_S", 0.01)
    return about


def at_host(host: str, member: Member) -> Member:
    return Member(member.id, f"{host}:{place_of(member.peer_address)[1]}")


@on_linux
@pytest.mark.parametrize("old_address", ["closed", "silent", "another node"])
async def test_a_moved_node_is_called_back_where_it_calls_from(members, stale, old_address):
    # A follower could not reach a moved pod until its DNS cache expired. When the leader was
    # evicted in that time, the two could not elect another.
    one, two = Peer(ONE, members[:2], connect_address=stale(members[1])), Peer(TWO, members[:2])
    old = at_host(OLD_HOST, members[1])
    async with contextlib.AsyncExitStack() as stack:
        if old_address == "silent":
            full = stack.enter_context(listening_as(old, backlog=0))
            stack.enter_context(socket.create_connection(full.getsockname()))
        elif old_address == "another node":
            other = Peer(THREE, (Member(THREE, old.peer_address),))
            await stack.enter_async_context(running(other))
        async with running(one, two):
            await one.await_change(TWO, up=True)
            one.links.outgoing()[0].close()
            await one.await_change(TWO, up=True)


@on_linux
async def test_a_moved_node_is_called_back_where_it_listens(members, stale):
    both = members[0], at_host("127.0.0.2", members[1])
    one, two = Peer(ONE, both, connect_address=stale(both[1])), Peer(TWO, both)
    two.hello = msgspec.structs.replace(two.hello, hosts={TWO: "127.0.0.2"})
    async with running(one, two):
        await one.await_change(TWO, up=True)


@on_linux
async def test_two_moved_nodes_find_each_other_through_a_third(members, stale):
    one, two, three = (Peer(m.id, members, connect_address=stale(*members[1:])) for m in members)
    async with running(one, two):
        await one.await_change(TWO, up=True)
        async with running(three):
            await three.await_change(TWO, up=True)
            await two.await_change(THREE, up=True)


@on_linux
async def test_a_hint_does_not_bypass_a_local_tunnel(members, stale, monkeypatch):
    tried = asyncio.Queue()

    async def closed(found, _port, **_options):
        tried.put_nowait(found.addresses[0].text)
        raise ConnectionRefusedError

    monkeypatch.setattr(links, "connect_to", closed)
    monkeypatch.setattr(links, "FIRST_BACKOFF_S", 0.001)
    one, two = Peer(ONE, members[:2], connect_address=stale(members[1])), Peer(TWO, members[:2])
    async with running(one):
        reader, writer = await call(one, msgspec.structs.replace(two.hello, hosts={2: "192.0.2.2"}))
        await reader.read(1)
        hosts = {await tried.get() for _ in range(tried.qsize() + 2)}
        writer.close()
    assert hosts == {OLD_HOST}


@on_linux
async def test_a_stranger_at_a_hinted_address_is_not_believed(members, stale):
    one, two = Peer(ONE, members[:2], connect_address=stale(members[1])), Peer(TWO, members[:2])
    with listening_as(members[1]) as stranger:
        async with running(one):
            _, writer = await call(one, two.hello)
            called, _ = await asyncio.get_running_loop().sock_accept(stranger)
            with called:
                called.send(PeerConnection(two.hello).refuse("go away", was_removed=True))
                await read_to_the_end(called)
            one.has_failed.clear()
            await one.has_failed.wait()
            assert not one.told_of_removal.is_set()
            assert not one.is_refused.is_set()
            writer.close()


# --------------------------------------------------------------------- callers that misbehave


def reset(caller: socket.socket) -> None:
    """Ends a connection in such a way that the other kernel forgets at once where it came from."""
    caller.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    caller.close()


@pytest.mark.long
async def test_a_reset_caller_is_logged_by_host(members, caplog):
    # The kernel forgets the other end of a connection that was reset. It was asked when the line
    # was written, so one host could be logged twice: by its address, and as "(closed)".
    caplog.set_level(logging.WARNING, "quorate")
    one, two = Peer(ONE, members), Peer(TWO, members)
    greeting = PeerConnection(msgspec.structs.replace(two.hello, to=ONE)).greet()
    async with running(one):
        loop = asyncio.get_running_loop()
        for _ in range(3):
            caller = socket.create_connection(place_of(one.address))
            caller.setblocking(False)
            await loop.sock_sendall(caller, greeting)
            await loop.sock_recv(caller, 4096)  # accepted
            caller.send(b"\xff" * 20)
            reset(caller)
            await one.await_change(TWO, up=False)
        early = socket.create_connection(place_of(one.address))
        early.send(b"GET / HTTP/1.1\r\n")
        reset(early)  # before it is accepted: there is no address to log
        reader, writer = await call(one, two.hello)
        assert await reader.read(1)
        writer.close()
    (line,) = caplog.messages
    assert line.startswith("peer connection 127.0.0.1:")
    assert "broken off: node 2 broke the protocol" in line


@pytest.mark.long
@stepped
async def test_a_silent_caller_times_out(members, caplog):
    caplog.set_level(logging.WARNING, "quorate")
    loop = asyncio.get_running_loop()
    one, two = Peer(ONE, members), Peer(TWO, members)
    async with running(one):
        silent_reader, silent = await asyncio.open_connection(*place_of(one.address))
        loop.step(0.9 * HANDSHAKE_TIMEOUT_S)
        reader, writer = await call(one, two.hello)
        assert await reader.read(1), "time passes, and both are there"
        assert not silent_reader.at_eof()
        loop.step(0.2 * HANDSHAKE_TIMEOUT_S)
        assert await silent_reader.read() == b""
        assert not reader.at_eof()
        writer.close()
        silent.close()
    (line,) = caplog.messages
    assert f"no hello came within {HANDSHAKE_TIMEOUT_S:g} s" in line


# --------------------------------------------------------------------- attempts that fail


@contextlib.contextmanager
def listening_as(member: Member, *, backlog: int = 10) -> Iterator[socket.socket]:
    place = place_of(member.peer_address)
    with socket.create_server(place, backlog=backlog, reuse_port=True) as listening:
        listening.setblocking(False)
        yield listening


async def read_to_the_end(connection: socket.socket) -> None:
    while await asyncio.get_running_loop().sock_recv(connection, 4096):
        pass


@stepped
async def test_a_silent_server_times_out(members):
    loop = asyncio.get_running_loop()
    with listening_as(members[1]) as listening:
        async with running(Peer(ONE, members)):
            silent, _ = await loop.sock_accept(listening)
            with silent:
                assert await loop.sock_recv(silent, 4096)
                loop.step(1.1 * HANDSHAKE_TIMEOUT_S)
                await read_to_the_end(silent)


@pytest.mark.skipif(sys.platform != "linux", reason="knows how Linux treats a full queue")
@stepped
async def test_a_connection_not_made_times_out(members):
    # Linux drops connections to a socket at which too many wait to be accepted. It tries again by
    # itself after a second, so the attempt must have ended by then.
    loop = asyncio.get_running_loop()
    with listening_as(members[1], backlog=0) as listening, contextlib.ExitStack() as callers:
        callers.enter_context(socket.create_connection(listening.getsockname()))
        async with running(Peer(ONE, members)):
            await until(lambda: bool(connecting_to(listening)))
            first = connecting_to(listening)
            loop.step(1.1 * HANDSHAKE_TIMEOUT_S)
            await until(lambda: not first & connecting_to(listening))


def connecting_to(listening: socket.socket) -> set[str]:
    """The local addresses from which a connection to this socket is being attempted.

    As the kernel knows them: /proc/net/tcp, where SYN_SENT is 02.
    """
    port = f":{listening.getsockname()[1]:04X}"
    lines = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
    return {
        local for _, local, remote, state, *_ in lines if remote.endswith(port) and state == "02"
    }


async def until(condition: Callable[[], bool]) -> None:
    """Runs the event loop until a condition holds that nothing reports."""
    while not condition():  # noqa: ASYNC110 - the kernel brings it about
        await asyncio.sleep(0)


@pytest.mark.long
@stepped
async def test_waits_between_attempts_double(members):
    loop = asyncio.get_running_loop()
    with listening_as(members[1]) as listening:
        async with running(Peer(ONE, members)):
            longest = FIRST_BACKOFF_S
            for _ in range(10):
                called, _ = await loop.sock_accept(listening)
                with called:
                    called.shutdown(socket.SHUT_WR)
                    await read_to_the_end(called)  # the caller has closed it, and waits now
                loop.step(0.49 * longest)
                for _ in range(10):
                    await asyncio.sleep(0)
                with pytest.raises(BlockingIOError):
                    listening.accept()
                loop.step(0.52 * longest)
                longest = min(2 * longest, LONGEST_BACKOFF_S)
            assert longest == LONGEST_BACKOFF_S
