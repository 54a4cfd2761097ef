"""A PySyncObj node for `benchmarks.speed.embedding`. It runs in PySyncObj's virtual environment.

PySyncObj has no interface for asyncio, so its callback completes a future.
"""

import asyncio
import logging
import time
from functools import partial

import uvloop
from benchmarks.harness.embedding.member import Place, read_place, serve_asyncio, serve_blocking
from pysyncobj import SyncObj, SyncObjConf, replicated

PERIOD_S = 0.0003  # tuned for throughput; the defaults are 0.05 and 0.1


class Store(SyncObj):
    def __init__(self, place: Place) -> None:
        others = dict(place.members)
        settings = SyncObjConf(
            connectionRetryTime=0.1,  # only shortens the start
            journalFile=f"{place.directory}.journal",
            fullDumpFile=f"{place.directory}.dump",
        )
        if place.is_tuned:
            settings.autoTickPeriod = settings.appendEntriesPeriod = PERIOD_S
            settings.appendEntriesUseBatch = place.callers > 1  # a single caller is quicker without
            settings.logCompactionMinEntries = 500_000  # about as rare as Quorate's snapshots
        super().__init__(others.pop(place.node), list(others.values()), settings)
        self._values: dict[str, bytes] = {}

    @replicated
    def set(self, key: str, value: bytes) -> None:
        self._values[key] = value

    def leads(self) -> bool:
        while self._getLeader() is None:
            time.sleep(0.01)
        return bool(self._isLeader())


async def run_asyncio(store: Store) -> None:
    loop = asyncio.get_running_loop()

    async def set_value(key: str, value: bytes) -> None:
        done = loop.create_future()
        store.set(
            key, value, callback=lambda _, error: loop.call_soon_threadsafe(done.set_result, error)
        )
        if error := await done:
            raise RuntimeError(f"PySyncObj has failed with reason {error}")

    await serve_asyncio(set_value, partial(asyncio.to_thread, store.leads))


if __name__ == "__main__":
    # With so short a period it warns of each entry that the leader has sent twice.
    logging.disable(logging.CRITICAL)
    place = read_place()
    store = Store(place)
    if place.style == "blocking":
        serve_blocking(partial(store.set, sync=True), store.leads)
    else:
        uvloop.run(run_asyncio(store))
