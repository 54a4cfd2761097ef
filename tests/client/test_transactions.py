"""When a transaction of a Clerk runs again, and when its result counts."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.client.pipelines.memory_driver import started
from tests.node.memory_cluster import SECOND

from quorate.client.clerk.transactions import run_async_transaction, run_transaction
from quorate.client.core.errors import CommandError, OutcomeUnknownError, error_of
from quorate.protocol.levels import Since
from quorate.protocol.replies import ErrorReply
from quorate.wire.announcement import Levels


class Store:
    """A server's part in a transaction.

    Attributes:
        writes: what another client writes before each of the next operations, as dicts.
    """

    def __init__(self, **values):
        self.values = {key.encode(): value for key, value in values.items()}
        self.writes = []
        self.requests = []
        self._index = 1
        self._changed = {}

    def execute(self, operation):
        if self.writes:
            self._write({key.encode(): value for key, value in self.writes.pop(0).items()})
        self.requests.append(b" ".join(operation.arguments).decode())
        return operation.result_of(self._reply(*operation.arguments))

    def _write(self, values):
        self._index += 1
        self.values |= values
        self._changed |= dict.fromkeys(values, self._index)

    def _reply(self, name, *words):
        if name == b"QUORATE.READ":
            return [self._index, [self.values.get(key) for key in words]]
        rest = iter(words)
        for _ in range(int(next(rest))):
            index, _, key = (next(rest) for _ in range(3))
            if self._changed.get(key, 0) > int(index):
                return None
        commands = [[next(rest) for _ in range(int(length))] for length in rest]
        self._write({key: value for _, key, value in commands})
        return [b"OK"] * len(commands)


class Awaited:
    """A `Transaction` with the methods of an `AsyncTransaction`, for functions that suit both."""

    def __init__(self, transaction):
        self._transaction = transaction
        self.put = transaction.put
        self.delete = transaction.delete

    async def get(self, key):
        return self._transaction.get(key)


def blocking(store, change):
    return run_transaction(lambda t: asyncio.run(change(Awaited(t))), store.execute)


def concurrent(store, change):
    async def execute(operation):
        return store.execute(operation)

    return asyncio.run(run_async_transaction(change, execute))


both = pytest.mark.parametrize("transact", [blocking, concurrent])


async def add_1(t):
    total = int(await t.get("n") or 0) + 1
    t.put("n", str(total))
    return total


async def read_both(t):
    return await t.get("a"), await t.get("b")


async def fail_with_both(t):
    raise LookupError(*await read_both(t))


@both
def test_change_runs_again_if_key_has_changed(transact):
    store = Store()
    store.writes = [{}, {"n": b"5"}, {"other": b"1"}, {"other": b"2"}]
    assert transact(store, add_1) == 6
    assert store.values[b"n"] == b"6"
    assert [request.split()[0] for request in store.requests] == [
        "QUORATE.READ",
        "QUORATE.EXEC",
    ] * 2


@both
def test_exception_writes_nothing(transact):
    async def change(t):
        t.put("n", "1")
        raise LookupError(await t.get("n"))

    store = Store()
    with pytest.raises(LookupError, match="1"):
        transact(store, change)
    assert store.requests == []


@both
def test_refusal_is_final(transact):
    async def change(t):
        await read_both(t)
        raise CommandError("WRONGTYPE")

    store = Store()
    store.writes = [{"a": b"1"}, {"a": b"2"}]
    with pytest.raises(CommandError):
        transact(store, change)


@pytest.mark.long
@both
@given(st.lists(st.integers(0, 2), max_size=9))
def test_result_belongs_to_one_instant(transact, numbers):
    """Another client always gives both keys the same value."""
    for change in (read_both, fail_with_both):
        store = Store(a=b"0", b=b"0")
        store.writes = [{"a": b"%d" % n, "b": b"%d" % n} for n in numbers]
        try:
            a, b = transact(store, change)
        except LookupError as error:
            a, b = error.args
        assert a == b


async def change_async(_):
    return None


def test_function_of_the_wrong_kind():
    with pytest.raises(TypeError, match="`AsyncClerk` takes an async one"):
        run_transaction(change_async, None)
    with pytest.raises(TypeError, match="`Clerk` takes a plain one"):
        asyncio.run(run_async_transaction(lambda _: None, None))


def below_the_pending_check(*, loses_reply=False):
    """Returns a client and an `execute` for a cluster that lacks `QUORATE.PENDING`."""
    cluster = started(levels=Levels(1, Since.PENDING_ENTRIES - 1))
    client = cluster.leader.connect()

    def call(*arguments):
        client.send(*arguments)
        cluster.run(SECOND // 10)
        (reply,) = client.take_replies()
        return reply

    def execute(operation):
        if not isinstance(reply := call(*operation.arguments), Exception):
            return operation.result_of(reply)
        error = error_of(ErrorReply(*str(reply).split(" ", 1)))
        if loses_reply and operation.is_write:
            raise OutcomeUnknownError(f"sent before without a reply, then refused: {error}")
        raise error

    return call, execute


def acknowledge(t):
    return t.stream("s").acknowledge("g", "1-1")


def test_acknowledging_works_below_the_level_that_checks_it():
    _, execute = below_the_pending_check()
    assert run_transaction(acknowledge, execute).result == 0


def test_below_that_level_a_lost_connection_leaves_no_doubt_while_the_entry_is_pending():
    call, execute = below_the_pending_check(loses_reply=True)
    with pytest.raises(OutcomeUnknownError):  # `XPENDING` fails
        run_transaction(acknowledge, execute)
    call(b"XADD", b"s", b"1-1", b"amount", b"30")
    call(b"XGROUP", b"CREATE", b"s", b"g", b"0")
    call(b"XREADGROUP", b"GROUP", b"g", b"worker", b"STREAMS", b"s", b">")
    assert run_transaction(acknowledge, execute).result == 1
    with pytest.raises(OutcomeUnknownError):  # the lost attempt may have acknowledged it
        run_transaction(acknowledge, execute)
