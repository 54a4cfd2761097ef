"""A node of a PySyncObj cluster with a RESP server: `SET`, and `PING`, which names its role.

    python pysyncobj_node.py OWN_PEER OTHER_PEER,OTHER_PEER CLIENT_PORT

It runs in PySyncObj's own virtual environment, so it imports nothing from Quorate. PySyncObj does
not sync its journal, so it runs without one.
"""

import asyncio
import sys

import hiredis
import uvloop
from pysyncobj import SyncObj, SyncObjConf, replicated

PERIOD_S = 0.001  # a shorter period does not make it faster


class Store(SyncObj):
    def __init__(self, own: str, others: list[str]) -> None:
        settings = SyncObjConf(autoTickPeriod=PERIOD_S, appendEntriesPeriod=PERIOD_S)
        super().__init__(own, others, settings)
        self._values: dict[bytes, bytes] = {}

    @replicated
    def set(self, key: bytes, value: bytes) -> None:
        self._values[key] = value


class Client(asyncio.Protocol):
    def __init__(self, store: Store, loop: asyncio.AbstractEventLoop) -> None:
        self._store = store
        self._loop = loop
        self._reader = hiredis.Reader()

    def connection_made(self, transport: asyncio.Transport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (command := self._reader.gets()) is not False:
            match command:
                case [b"SET", key, value]:
                    self._store.set(key, value, callback=self._answer)
                case [b"PING"]:
                    leads = self._store._isLeader()  # noqa: SLF001 - there is no public method
                    self._transport.write(b"+leader\r\n" if leads else b"+follower\r\n")
                case _:
                    self._transport.write(b"*0\r\n")

    def _answer(self, _result: None, failure: int) -> None:
        # Called in PySyncObj's own thread.
        reply = b"-ERR %d\r\n" % failure if failure else b"+OK\r\n"
        self._loop.call_soon_threadsafe(self._transport.write, reply)


async def main(own: str, others: str, port: str) -> None:
    store = Store(own, others.split(","))
    loop = asyncio.get_running_loop()
    await loop.create_server(lambda: Client(store, loop), "127.0.0.1", int(port), backlog=1024)
    await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(main(*sys.argv[1:]))
