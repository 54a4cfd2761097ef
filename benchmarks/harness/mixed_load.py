"""A load of many features on a bounded set of data, from lasting and from short-lived clients.

Most commands come from pipelines that are encoded once, so the generator takes little time.
Short-lived clients use new names for their keys, channels and locks, which no table may keep.
"""

import asyncio
import contextlib
import faulthandler
import multiprocessing
import os
import random
import socket
import struct
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from typing import Any

import hiredis

from quorate import Clerk, Redis
from quorate.protocol.addresses import parse_address
from quorate.wire.resp_client import encode_command

KEYS = 4000
SCRIPTS = 1100
"""More than the cluster caches."""
VISITS_PER_S = 20
PROGRAMS_PER_S = 1
PROGRAM_TIMEOUT_S = 60
CONNECTIONS = 16
"""For pipelines, to each node and to the proxy."""

_SCRIPT = "return(redis.call('SET',KEYS[1],cjson.encode({cjson.decode(ARGV[1]),KEYS[1]})))"
_MIX = """
    SET string:{key} {value}; SET brief:{key} {value} PX 2000
    SET renewed:{key} {value} EX 86400; DEL renewed:{other}; INCR count:{few}
    HSET hash:{few} {key} {value}; HEXPIRE hash:{few} 5 FIELDS 1 {key}
    SADD set:{few} {key}; SPOP set:{few}; ZINCRBY rank:{few} 1 {key}
    MULTI; LPUSH jobs {value}; LTRIM jobs 0 999; EXEC; EVAL {script} 1 json:{key} [{key},"{value}"]
    XADD events MAXLEN ~ 1000 * field {value}; PUBLISH news:{few} {value}
    GET string:{other}; GET brief:{other}; HGET hash:{few} {key}; ZRANGE rank:{few} 0 4
"""
_LISTENERS = ("PSUBSCRIBE news:1*", "HELLO 3; CLIENT TRACKING ON BCAST PREFIX string:11")
_VISITS = (
    "CLIENT SETNAME {name}; SELECT 1; SET {name} 1 PX 3000; GET {name}",
    "WATCH {name}; MULTI; SET {name} 1",
    "BLPOP {name} 0",
    "BRPOP jobs 3600",
    "XREAD BLOCK 3600000 STREAMS {name} $",
    "SUBSCRIBE {name} news:1; PSUBSCRIBE {name}*",
    "HELLO 3; CLIENT TRACKING ON; GET brief:1; GET string:1",
)
_RESET_AT_CLOSE = struct.pack("ii", 1, 0)


def _encode(text: str) -> list[bytes]:
    commands = text.strip().replace("\n", ";").split(";")
    return [encode_command(*command.encode().split()) for command in commands]


class _Client:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self._parser = hiredis.Reader()

    async def call(self, commands: list[bytes]) -> list[Any]:
        self.writer.write(b"".join(commands))
        replies = []
        while len(replies) < len(commands):
            if (reply := self._parser.gets()) is not False:
                replies.append(reply)
            elif data := await self.reader.read(65536):
                self._parser.feed(data)
            else:
                raise ConnectionResetError
        return replies


@contextlib.asynccontextmanager
async def _connected(server: str) -> AsyncIterator[_Client]:
    reader, writer = await asyncio.open_connection(*parse_address(server))
    with contextlib.closing(writer):
        yield _Client(reader, writer)


class MixedLoad:
    def __init__(self, nodes: Sequence[str], proxy: str) -> None:
        self.rate = float("inf")
        """The commands a second that the pipelines aim at."""
        self.pause = asyncio.Lock()
        """The pipelines wait while it is held."""
        self.commands = 0
        """Those of the pipelines that have succeeded."""
        self.errors: Counter[str] = Counter()
        self.visits = 0
        self.programs = 0
        self.increments = 0
        self._nodes = ",".join(nodes)
        self._proxy = proxy
        self._servers = [*nodes, proxy]
        self._rng = random.Random(1)
        self._mixes = [self._draw_mix(key) for key in range(KEYS)]
        self._due_s = 0.0

    def _draw_mix(self, key: int) -> list[bytes]:
        other, value = self._rng.randrange(KEYS), "v" * self._rng.randrange(10, 300)
        return _encode(_MIX.format(key=key, other=other, few=key % 50, value=value, script=_SCRIPT))

    async def run(self) -> None:
        """Runs until it is cancelled, or until the counter is wrong."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._count())
            tasks.create_task(self._run_programs())
            for server in self._servers:
                for _ in range(CONNECTIONS):
                    tasks.create_task(self._send_pipelines(server))
                for commands in _LISTENERS:
                    tasks.create_task(self._listen(server, commands))
            while True:
                await asyncio.sleep(1 / VISITS_PER_S)
                tasks.create_task(self._visit())

    async def _count(self) -> None:
        async with _connected(self._proxy) as client:
            # The proxy has no timeout for this library, so no outcome is unknown.
            await client.call(_encode("CLIENT SETINFO LIB-NAME ioredis"))
            while True:
                async with asyncio.timeout(60):
                    (reply,) = await client.call(_encode("INCR exact"))
                self.increments += 1
                assert reply == self.increments, f"increment {self.increments} returned {reply!r}"
                await asyncio.sleep(0.02)

    async def _send_pipelines(self, server: str) -> None:
        while True:
            with contextlib.suppress(OSError):
                async with _connected(server) as client:
                    while True:
                        commands = self._rng.choice(self._mixes)
                        await self._pace(len(commands))
                        self._note(await client.call(commands))
            await asyncio.sleep(0.2)

    async def _pace(self, commands: int) -> None:
        """Makes up for at most five seconds of delay."""
        async with self.pause:
            now_s = time.perf_counter()
        self._due_s = max(self._due_s, now_s - 5) + commands / self.rate
        await asyncio.sleep(self._due_s - now_s)

    def _note(self, replies: list[Any]) -> None:
        codes = [str(each).split()[0] for each in replies if isinstance(each, hiredis.ReplyError)]
        self.errors.update(codes)
        self.commands += len(replies) - len(codes)

    async def _listen(self, server: str, commands: str) -> None:
        while True:
            with contextlib.suppress(OSError):
                async with _connected(server) as client:
                    client.writer.writelines(_encode(commands))
                    while await client.reader.read(65536):  # noqa: ASYNC110 - fewer, larger reads
                        await asyncio.sleep(0.1)
            await asyncio.sleep(0.2)

    async def _visit(self) -> None:
        """Leaves a state behind. Half of the visits end with a reset, within a command."""
        rng = self._rng
        self.visits += 1
        commands = _encode(rng.choice(_VISITS).format(name=f"visit:{self.visits}"))
        with contextlib.suppress(OSError):
            async with _connected(rng.choice(self._servers)) as client:
                if rng.random() < 0.5:
                    own = client.writer.get_extra_info("socket")
                    own.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_AT_CLOSE)
                    commands.append(b"*2\r\n$3\r\nGET\r\n")
                client.writer.writelines(commands)
                await asyncio.sleep(rng.random() / 2)

    async def _run_programs(self) -> None:
        context = multiprocessing.get_context("forkserver")
        ours = [name for name in sys.modules if name.startswith(("benchmarks.", "quorate."))]
        context.set_forkserver_preload([*ours, "psutil", "uvloop"])  # else each program loads them
        with Redis(self._nodes) as store:
            await asyncio.to_thread(store.xgroup_create, "events", "workers", mkstream=True)
        while True:
            self.programs += 1
            program = context.Process(
                target=_program, args=(self._nodes, self.programs), daemon=True
            )
            await asyncio.to_thread(program.start)
            try:
                await asyncio.sleep(1 / PROGRAMS_PER_S)
                await asyncio.to_thread(program.join, PROGRAM_TIMEOUT_S)
            finally:
                program.kill()
            if program.exitcode != 0:
                self.errors["failed program"] += 1


def _program(nodes: str, number: int) -> None:
    """Uses the Python clients. Every other program abandons its sessions and its lock."""
    faulthandler.dump_traceback_later(PROGRAM_TIMEOUT_S)
    with Clerk(nodes) as clerk, Redis(nodes) as store:
        with clerk.lock("shared", ttl=30):
            clerk.increment("programs")
        store.brpop("jobs", timeout=1)
        for _, entries in store.xreadgroup("workers", "one", {"events": ">"}, 100, block=1000):
            store.xack("events", "workers", *(entry for entry, _ in entries))
        store.transaction(lambda pipeline: pipeline.set("last", number), f"program:{number}")
        store.eval(f"return cjson.encode({{{number % SCRIPTS}}})", 0)
        store.pubsub().subscribe(f"program:{number}")
        clerk.lock(f"program:{number}").acquire()
        if number % 2:
            os._exit(0)
