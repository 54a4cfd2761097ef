"""A Quorate node for `benchmarks.speed.embedding`."""

# ruff: noqa: RUF012 - each instance gets a copy of a default
from functools import partial

import uvloop
from benchmarks.harness.embedding.member import Place, read_place, serve_asyncio, serve_blocking

from quorate import AsyncEmbeddedNode, EmbeddedNode, Replicated, command


class Store(Replicated):
    values: dict[str, bytes] = {}

    @command
    def set(self, key: str, value: bytes) -> None:
        self.values[key] = value


def run_blocking(place: Place) -> None:
    *_, directory, me, members = place
    with EmbeddedNode(Store, node=me, members=members, directory=directory) as node:
        serve_blocking(partial(node.call, Store.set), lambda: node.wait_for_leader() == me)


async def run_asyncio(place: Place) -> None:
    *_, directory, me, members = place
    async with AsyncEmbeddedNode(Store, node=me, members=members, directory=directory) as node:

        async def leads() -> bool:
            return await node.wait_for_leader() == me

        await serve_asyncio(partial(node.call, Store.set), leads)


if __name__ == "__main__":
    place = read_place()
    if place.style == "blocking":
        run_blocking(place)
    else:
        uvloop.run(run_asyncio(place))
