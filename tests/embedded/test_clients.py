"""Calls of a class through the ports of its nodes."""

import asyncio
import contextlib
import enum
import random
import subprocess
import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
from msgspec.msgpack import encode
from msgspec.structs import replace
from tests.embedded.shelf import QUICK, Shelf
from tests.support.eventually import eventually
from tests.support.in_process import quorate

from quorate import (
    AsyncClassClient,
    AuthenticationError,
    ClassClient,
    CommandError,
    EmbeddedNode,
    IncompatibleClassError,
    Replicated,
    TlsError,
    UnavailableError,
    VersionNotInForceError,
    command,
    query,
)
from quorate.classes.host import ClassHost
from quorate.client.connection.access import Access
from quorate.client.connection.ask import ServerConnection, ask
from quorate.runtime.tls_settings import TlsSettings

pytestmark = pytest.mark.long


class LaterShelf(Shelf, version=2):
    __qualname__ = "Shelf"

    @command(since=2)
    def clear(self) -> None:
        self.items.clear()

    @query
    def is_raised(self) -> bool:
        return self.context.version == 2


def node_of(cls, fleet, node=1, *, size=1):
    return EmbeddedNode(
        cls,
        node=node,
        members=dict(list(fleet.peers.items())[:size]),
        directory=fleet.directory / str(node),
        settings=QUICK,
        admin=fleet.admins[node],
        serves_calls=True,
    )


def call_of(name, *values):
    return encode((name, 1, (), encode((1, *values))))


async def test_results_exceptions_and_waits(fleet):
    fleet.start(1, size=1, serves_calls=True)
    async with AsyncClassClient(Shelf, fleet.admins[1]) as shelf:
        with pytest.raises(IndexError, match="pop from empty list") as raised:
            await shelf.call(Shelf.take)
        assert "self.items.pop()" in raised.value.__notes__[0]
        with pytest.raises(TypeError, match="needs a query"):
            await shelf.wait_until(Shelf.take)
        with pytest.raises(CommandError, match="the limit is"):
            await shelf.call(Shelf.put, "x" * 2**20)
        with pytest.raises(UnavailableError):
            await shelf.with_timeout(0.02).wait_until(Shelf.count)
        calls = shelf.wait_until(Shelf.has, "a"), shelf.call(Shelf.put, item="a")
        assert await asyncio.gather(*calls) == [True, 1]


async def test_a_command_that_is_repeated_on_other_nodes_takes_effect_once(fleet):
    fleet.start_three(serves_calls=True)
    session = b"%d" % await ask(fleet.admins[1], b"QUORATE.SESSION", timeout_s=60)
    once = (b"ONCE", session, b"1", b"0", b"1", call_of("put", "a"))
    for node in fleet.nodes:
        fleet.nodes[node].call(Shelf.count)
        assert await ask(fleet.admins[node], *once, timeout_s=60) == b"=" + encode((0, 2))


@dataclass
class Unannotated:
    number: int


class Thrower(Replicated):
    @command
    def fail(self) -> None:
        try:
            int("x")
        except ValueError as error:
            raise LookupError(Unannotated(1)) from error

    @command
    def recurse(self) -> None:
        self.recurse()


def test_a_client_gets_the_error_of_a_skipped_command(fleet):
    with (
        node_of(Thrower, fleet, 1, size=2),
        node_of(Thrower, fleet, 2, size=2),
        ClassClient(Thrower, fleet.admins[1]) as client,
    ):
        with pytest.raises(RecursionError, match="maximum recursion depth"):
            client.call(Thrower.recurse)
        with pytest.raises(LookupError):
            client.call(Thrower.fail)


@pytest.mark.processes
def test_another_process_under_gevent_gets_the_whole_exception(fleet):
    program = f"""
from gevent import monkey; monkey.patch_all()
import gevent.pool
from tests.embedded.test_clients import ClassClient, Thrower
client = ClassClient(Thrower, {fleet.admins[1]!r})
def fail(_):
    try:
        client.call(Thrower.fail)
    except LookupError as error:
        return f"{{error}} after {{error.__cause__}}"
print(*set(gevent.pool.Pool().map(fail, range(5))))
"""
    with node_of(Thrower, fleet):
        output = subprocess.check_output(
            [sys.executable, "-c", program], cwd=Path(__file__).parents[2], text=True
        )
    assert output == "Unannotated(number=1) after invalid literal for int() with base 10: 'x'\n"


def test_a_client_needs_the_class_at_the_version_in_force_or_a_later_one(fleet):
    class Changed(Shelf):
        __qualname__ = "Shelf"
        extra: int = 0

    address = fleet.admins[1]
    with ClassClient(Shelf, address) as old, ClassClient(LaterShelf, address) as new:
        with node_of(Shelf, fleet):
            for cls, method, text in (
                (Thrower, Thrower.fail, "replicate Shelf, not Thrower"),
                (Changed, Changed.take, "extra is new"),
            ):
                with (
                    ClassClient(cls, address) as other,
                    pytest.raises(IncompatibleClassError, match=text),
                ):
                    other.call(method)
            assert [old.call(Shelf.put, "a"), new.call(Shelf.put, "b")] == [1, 2]
            with pytest.raises(VersionNotInForceError):
                new.call(LaterShelf.clear)
            with pytest.raises(CommandError, match="no command or query 'is_raised'"):
                new.call(LaterShelf.is_raised)
        with node_of(LaterShelf, fleet):
            new.wait_until(LaterShelf.is_raised)
            new.call(LaterShelf.clear)
            with pytest.raises(IncompatibleClassError, match="version 2"):
                old.call(Shelf.put, "c")
            assert new.call(Shelf.count) == 0


async def test_a_new_member_of_an_enum_does_not_reach_an_old_node(fleet):
    def release(version, members):
        colour = enum.Enum("Colour", members)

        class Wall(Replicated, version=version):
            @command
            def paint(self, _colour: colour) -> None: ...

        return Wall, colour

    (old, _), (new, colour) = release(1, "RED"), release(2, "RED BLUE")
    with node_of(old, fleet, 1, size=2), node_of(new, fleet, 2, size=2) as node:
        node.call(new.paint, colour.RED)
        send = partial(ask, fleet.admins[2], timeout_s=60)
        once = (b"ONCE", b"%d" % await send(b"QUORATE.SESSION"), b"1", b"0", b"2")
        red, blue = (ClassHost(new, report=print).prepare(new.paint, (c,), {}).data for c in colour)
        assert "lacks Colour.BLUE" in (await send(*once, blue)).text
        assert isinstance(await send(*once, red), bytes)


def test_a_subclass_that_other_nodes_may_lack_is_refused(fleet):
    """A node that had imported it logged the call, and the others stopped."""

    @dataclass
    class Shape:
        pass

    class Board(Replicated):
        @command
        def draw(self, _shape: Shape) -> None: ...

    with node_of(Board, fleet), ClassClient(Board, fleet.admins[1]) as board:

        class Circle(Shape):
            pass

        board.call(Board.draw, Shape())
        with pytest.raises(CommandError, match=r"lacks .*Circle"):
            board.call(Board.draw, Circle())


def test_a_port_for_operators_serves_no_calls_unless_asked(fleet):
    fleet.start(1, size=1)
    with (
        ClassClient(Shelf, fleet.admins[1]) as shelf,
        pytest.raises(CommandError, match="serves_calls=True"),
    ):
        shelf.call(Shelf.put, "a")


def test_a_client_avoids_a_leader_that_serves_no_calls(fleet):
    """Calls failed there, and its refusal of a fence counted as the fence."""
    eager = replace(QUICK, preference_wait_us=100_000)
    leader = fleet.start(1, size=2, settings=eager)
    fleet.start(2, size=2, settings=eager, serves_calls=True).call(Shelf.count)
    fleet.wait_for_voters(1, 2)
    fleet.run("member", "prefer", "1")
    eventually(lambda: leader.status().role == "leader", "node 1 leads")
    for given in (1, 2):
        with ClassClient(Shelf, fleet.admins[given]) as shelf:
            assert shelf.call(Shelf.put, "a") == shelf.call(Shelf.count) == given


async def test_no_bytes_of_a_client_stop_a_node(fleet):
    node = fleet.start(1, size=1, serves_calls=True)
    node.call(Shelf.put, "a")
    deep_key = [(-1, 2), *[(-1, 0)] * 200_000, *[(-2,)] * 200_000, 0, (-2,)]
    wrong = [b"", b"\x91" * 100_000, call_of("put"), call_of("put", 1), call_of("upgrade", 2)]
    wrong += [encode(("put", 1, (), encode((2, encode(deep_key))))), call_of("\r\n", "a")]
    rng, good = random.Random(1), call_of("put", "a")
    with contextlib.closing(ServerConnection(fleet.admins[1], Access(), timeout_s=60)) as client:
        await client.open()

        async def send(*words):
            client.submit(*words)
            return await client.next_reply(asyncio.get_running_loop().time() + 60)

        once = (b"ONCE", b"%d" % await send(b"QUORATE.SESSION"))
        for call in [*wrong, call_of("count")]:
            assert (await send(*once, b"1", b"0", b"1", call)).code == "ERR"
        for call in [*wrong, good]:
            assert (await send(b"QUORATE.QUERY", b"1", call)).code == "ERR"
            assert await send(b"QUORATE.ORIGIN", call) == b""
        assert (await send(*once, b"1", b"1", b"1", b"a fence")).code == "STALE"
        assert node.call(Shelf.count) == 1
        for seq in range(2, 200):
            damaged = bytearray(good)
            damaged[rng.randrange(len(good))] = rng.randrange(256)
            await send(*once, b"%d" % seq, b"1", b"1", bytes(damaged))
    assert node.call(Shelf.has, "a")


def test_tls_and_the_password_guard_calls(fleet):
    folder, address = fleet.directory / "tls", fleet.admins[1]
    member = f"--member=1={fleet.peers[1]},{address}"
    assert not quorate(
        "cert", "cluster", "--cluster=machine", "--tls-dir", folder, member
    ).returncode
    tls, ca = TlsSettings(directory=str(folder)), folder / "ca.crt"
    fleet.start(1, size=1, serves_calls=True, tls=tls, admin_password="secret")
    for options, error in (({"password": "secret"}, TlsError), ({"ca": ca}, AuthenticationError)):
        with ClassClient(Shelf, address, **options) as shelf, pytest.raises(error):
            shelf.call(Shelf.put, "a")
    with ClassClient(Shelf, address, ca=ca, password="secret") as shelf:
        assert shelf.call(Shelf.put, "a") == 1


async def test_each_command_for_clients_needs_the_login(fleet):
    fleet.start(1, size=1, serves_calls=True, admin_password="secret").wait_for_leader()
    reader, writer = await asyncio.open_connection(*fleet.admins[1].split(":"))
    with contextlib.closing(writer):
        own = ("SESSION", "CLOSE 1", "QUERY 1 x", "CALLS", "CLASS", "ORIGIN x")
        for line in ("ONCE 1 1 0 1 x", *(f"QUORATE.{each}" for each in own)):
            writer.write(f"{line}\r\n".encode())
            assert (await reader.readline()).startswith(b"-NOAUTH")
