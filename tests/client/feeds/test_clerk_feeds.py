"""The threads, tasks and connections of the readers of feeds, with a real node."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.support.eventually import HANG_S, eventually

from quorate import (
    AsyncClerk,
    Clerk,
    CommandError,
    NoPermissionError,
    NoSuchFeedError,
    Position,
    StaleMirrorError,
)

pytestmark = pytest.mark.processes


@pytest.fixture
def clerk(one_node, key):
    """A Clerk, and a feed of the keys below `key`."""
    with Clerk(one_node.servers) as clerk, Clerk(one_node.servers) as administrator:
        assert administrator.create_feed(key)
        yield clerk
        administrator.delete_feed(key)


def until_blocked(cluster, count):
    with cluster.redis(1) as plain:
        eventually(lambda: plain.info("clients")["blocked_clients"] == count, "the readers wait")


def test_changes_begin_at_the_call_and_resume_from_text(clerk, key):
    clerk.put(key, "before")
    changes = clerk.changes(key, wait=0)
    clerk.put(key, "1")
    clerk.delete(key)
    first = next(changes)
    assert (first.key, first.event, first.value) == (key.encode(), "set", b"1")
    assert changes.position == first.position == Position.parse(str(first.position))
    rest = list(clerk.changes(key, after=str(first.position), wait=0))
    assert [(change.event, change.type) for change in rest] == [("del", "none")]
    assert list(changes) == rest
    assert [feed.last for feed in clerk.feeds() if feed.prefix == key.encode()] == [
        changes.position
    ]


def test_write_wakes_a_reader_and_closing_ends_it(one_node, clerk, key):
    first, second = clerk.changes(key), clerk.changes(key)
    with ThreadPoolExecutor(2) as threads:
        reads = [threads.submit(first.receive), threads.submit(second.receive)]
        until_blocked(one_node, 2)
        with pytest.raises(RuntimeError, match="another thread"):
            first.receive()
        first.close()
        assert reads[0].result(HANG_S) is None
        clerk.put(key, "1")
        assert reads[1].result(HANG_S).value == b"1"
        rest = threads.submit(list, second)
        until_blocked(one_node, 1)
        clerk.close()
        assert rest.result(HANG_S) == []


def test_mirror_does_not_call_a_key_of_another_type_missing(clerk, key):
    clerk.hash(key).put("field", "value")
    with clerk.mirror(key) as mirror:
        with pytest.raises(CommandError, match="WRONGTYPE"):
            mirror.get(key, "default")
        assert dict(mirror) == {}
        clerk.delete(key)
        assert mirror.catch_up()
        assert key not in mirror


def test_mirror_follows_until_it_is_closed(clerk, key):
    clerk.put(key, "1")
    with clerk.mirror(key) as mirror:
        values, position = mirror.snapshot()
        assert values == mirror == clerk.listing(key).values == {key.encode(): b"1"}
        assert not mirror.wait_for_change(wait=0)
        clerk.put(key, "2")
        assert mirror.wait_for_change(position)
        clerk.put(key, "3" * 100_000)
        assert mirror.catch_up()
        assert mirror[key] == b"3" * 100_000
    with pytest.raises(StaleMirrorError, match="closed"):
        mirror.get(key)


@pytest.mark.long
def test_waiting_readers_learn_that_their_feed_is_deleted(one_node, clerk, key, caplog):
    changes = clerk.changes(key)
    with clerk.mirror(key) as mirror, ThreadPoolExecutor(1) as threads:
        read = threads.submit(changes.receive)
        until_blocked(one_node, 2)
        clerk.delete_feed(key)
        assert isinstance(read.exception(HANG_S), NoSuchFeedError)
        with pytest.raises(StaleMirrorError, match="create_feed"):
            mirror.wait_for_change()
        assert "a mirror cannot read its feed" in caplog.text
        clerk.create_feed(key)
        clerk.put(key, "new")
        eventually(lambda: mirror.position.epoch > changes.position.epoch, "it lists again")
        assert mirror.catch_up()
        assert mirror[key] == b"new"


def test_consumer_commits_nothing_if_its_handler_raises(clerk, key):
    def bill(t, change):
        t.list(f"bills:{key}").push_back(change.value)
        if change.value == b"2" and not t.get(f"mended:{key}"):
            raise LookupError

    async def not_plain(t, change): ...

    for value in "123":
        clerk.put(key, value)
    with pytest.raises(TypeError, match="plain function"):
        clerk.consume(key, "billing", not_plain)
    with pytest.raises(LookupError):
        clerk.consume(key, "billing", bill)
    clerk.put(f"mended:{key}", "yes")
    assert clerk.consume(key, "billing", bill, wait=0) == 2
    assert clerk.list(f"bills:{key}").slice() == [b"1", b"2", b"3"]


@pytest.mark.usefixtures("clerk")
def test_async_readers(one_node, key):
    async def bill(t, change):
        t.list(f"bills:{key}").push_back(change.value)

    async def main():
        async with AsyncClerk(one_node.servers) as clerk, await clerk.mirror(key) as mirror:
            changes = await clerk.changes(key)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(changes.receive(), 0.001)
            consumers = [asyncio.create_task(clerk.consume(key, "billing", bill)) for _ in "ab"]
            for value in "123":
                await clerk.put(key, value)
            assert [(await anext(changes)).value for _ in "123"] == [b"1", b"2", b"3"]
            assert await mirror.catch_up(changes.position)
            assert mirror.snapshot() == await clerk.listing(key)
            bills = clerk.list(f"bills:{key}")
            assert [await bills.pop_front(wait=HANG_S) for _ in "123"] == [b"1", b"2", b"3"]
            read = asyncio.create_task(changes.receive())
            await asyncio.to_thread(until_blocked, one_node, 4)
            await changes.close()
            assert await read is None
            assert await bills.length() == 0
        assert sum(await asyncio.gather(*consumers)) == 3

    asyncio.run(main())


@pytest.mark.usefixtures("clerk")
def test_reader_without_permission(one_node, key):
    with one_node.redis(1) as plain:
        plain.execute_command("ACL", "SETUSER", key, "on", ">secret", f"%R~{key}*", "+@read")
        with Clerk(one_node.servers, username=key, password="secret") as reader:
            with pytest.raises(NoPermissionError, match=f"%R~quorate:feed:{key}"):
                reader.changes(key)
            with pytest.raises(NoPermissionError):
                reader.create_feed(key)
            plain.execute_command("ACL", "SETUSER", key, f"%R~quorate:feed:{key}")
            assert reader.listing(key).values == {}
        plain.execute_command("ACL", "DELUSER", key)


def test_wrong_use(clerk, key):
    for error, text, call in [
        (NoSuchFeedError, r"create_feed\('nothing:'\)", lambda: clerk.changes("nothing:")),
        (ValueError, "a position looks like", lambda: clerk.changes(key, after="$")),
        (TypeError, "after must be a Position", lambda: clerk.changes(key, after=17)),
        (ValueError, "wait must be", lambda: clerk.changes(key, wait=-1)),
        (ValueError, "no feed reports", lambda: clerk.listing("quorate:lock:")),
        (ValueError, "max_length must be", lambda: clerk.create_feed(key, max_length=0)),
        (ValueError, "max_age must be", lambda: clerk.mirror(key, max_age=1)),
        (ValueError, "name must not", lambda: clerk.consume(key, "a:b", print)),
    ]:
        with pytest.raises(error, match=text):
            call()
