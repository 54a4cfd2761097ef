"""What mypy has to see in the calls of the Clerks. An ignored error has to be reported."""

from collections.abc import AsyncIterator, Iterator
from typing import assert_type

from quorate import (
    AsyncClerk,
    AsyncTransaction,
    Blocking,
    ChannelMessage,
    Clerk,
    ListHandle,
    MessageGap,
    Nearby,
    Pending,
    Scored,
    StreamItem,
    Transaction,
)


def blocking(clerk: Clerk, scores: dict[str, int]) -> None:
    assert_type(clerk.get_or_none("k", timeout=1), bytes | None)
    assert_type(clerk.compare_and_set("k", None, "v", ttl=1), bool)
    assert_type(clerk.scan("k"), Iterator[bytes])
    clerk.put("k", 1)  # type: ignore[arg-type]
    jobs = assert_type(clerk.list("k"), ListHandle[Blocking])
    assert_type(jobs.pop_front(), bytes | None)
    assert_type(clerk.hash("k").get_all(), dict[bytes, bytes])
    assert_type(clerk.hash("k").update({"a": "b"}), int)
    assert_type(clerk.sorted_set("k").update(scores, only_if="higher"), int)
    assert_type(clerk.sorted_set("k").scan(), Iterator[Scored])
    assert_type(clerk.places("k").near_member("a", radius_m=5), list[Nearby])
    jobs.push_back(1)  # type: ignore[arg-type]
    jobs.slice(end=1)  # type: ignore[call-arg]
    with clerk.lock("k") as held:
        assert_type(held.token, int)
        clerk.transaction(lambda t: t.require(held))


async def concurrent(clerk: AsyncClerk) -> None:
    assert_type(await clerk.increment("k", by=2), int)
    assert_type(clerk.scan(), AsyncIterator[bytes])
    clerk.delete("k")  # type: ignore[unused-coroutine]
    assert_type(await clerk.sorted_set("k").pop_lowest(), Scored | None)
    assert_type(await clerk.set("k").members(), set[bytes])
    assert_type(clerk.hash("k").scan(), AsyncIterator[tuple[bytes, bytes]])
    clerk.distinct("k").add("a")  # type: ignore[unused-coroutine]
    assert_type(await clerk.stream("k").read_group("g", "c", wait=1), list[StreamItem])
    async for message in await clerk.subscribe("news"):
        assert_type(message, ChannelMessage | MessageGap)
    async with clerk.election("k").lead("a") as held:
        held.release()  # type: ignore[unused-coroutine]


def change(t: Transaction) -> None:
    assert_type(t.list("k").slice(), list[bytes])
    assert_type(t.set("k").scan(), Iterator[bytes])
    assert_type(t.list("k").pop_back(), Pending[bytes | None])


async def async_change(t: AsyncTransaction) -> None:
    assert_type(await t.sorted_set("k").score("a"), float | None)
    assert_type(t.set("k").scan(), AsyncIterator[bytes])
    assert_type(t.hash("k").increment("a"), Pending[int])
