"""Runs the workloads of `quorate bench` against a cluster, and cleans up the benchmark's keys.

The keys must not overwrite other data or be left behind, however the run ends. They have a random
prefix and are created with a TTL, so they disappear even if the benchmark is killed. Later writes
only update existing keys, so a delayed write cannot recreate one.
"""

import asyncio
import contextlib
import random
import re
import resource
import secrets
import signal
from collections.abc import Iterator, Sequence
from itertools import cycle, takewhile

import click
import msgspec
import uvloop

from quorate.admin.access_advice import with_advice
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.leader_client import LeaderClient
from quorate.admin.survey import ask_each, statuses_in
from quorate.cli.bench.generator import Load, Stopwatch
from quorate.cli.bench.loads import (
    LoadResult,
    LoadShape,
    LoadTally,
    Plan,
    format_headings,
    format_row,
    notes_on,
)
from quorate.cli.common.terminal import format_bytes
from quorate.cli.shell.text import escape
from quorate.client.connection.access import Access
from quorate.client.connection.ask import AccessRefusedError, NoAnswerError, ask
from quorate.node.findings.definition import format_duration
from quorate.protocol.levels import Since
from quorate.protocol.status import NodeStatus
from quorate.wire.resp_client import encode_command

_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)
_OTHER_FILES = 64
_FILLING_PIPELINE = 256
_FILLING_BYTES = 2**20

_KEYS_PER_DELETION = 1000
_RETRY_S = 0.1

_BUSY_SHARE = 0.85
"""A load generator that was busy for more than this share of the time was likely the bottleneck."""


def bench_cluster(servers: Sequence[str], access: Access, plan: Plan, *, as_json: bool) -> None:
    """Runs the loads and prints the results; then raises `CommandFailure` if anything failed."""
    _allow_files(max(shape.connections for shape in plan.loads) + _OTHER_FILES)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(_Run(servers, access, plan, as_json=as_json).run())


class _ClusterReport(msgspec.Struct, kw_only=True):
    """A whole run, as `--json` prints it; docs/reference/cli.md describes the fields."""

    key_prefix: str
    keys: int
    value_bytes: int
    loads: list[LoadResult]
    keys_removed: bool


class _Run:
    def __init__(
        self, servers: Sequence[str], access: Access, plan: Plan, *, as_json: bool
    ) -> None:
        self._servers = servers
        self._access = access
        self._plan = plan
        self._as_json = as_json
        self._keys = _BenchKeys(plan)
        self._width = max(len(str(shape)) for shape in plan.loads)
        self._leader: NodeStatus
        self._targets: list[str] = []
        """The addresses that the loads connect to."""
        self._results: list[LoadResult] = []

    async def run(self) -> None:
        try:
            await self._find_targets()
            await self._check_room()
        except NoAnswerError as error:
            raise CommandFailure(with_advice(error)) from error
        measuring = asyncio.create_task(self._measure_all())
        _cancel_at_signal(measuring)
        await asyncio.wait([measuring])
        servers = list(dict.fromkeys([*self._targets, *self._servers]))
        not_removed = await self._keys.remove(servers, self._access)
        self._print_end(keys_removed=not not_removed)
        problems = [*self._problems_of(measuring)]
        if not_removed:
            problems.append(
                f"the keys {self._keys.prefix}* were not removed, but expire within "
                f"{format_duration(1000 * self._plan.time_to_live_s)}: {with_advice(not_removed)}"
            )
        if problems:
            status = ExitStatus.INTERRUPTED if measuring.cancelled() else ExitStatus.FAILED
            raise CommandFailure("; ".join(problems), status)

    def _problems_of(self, measuring: asyncio.Task[None]) -> list[str]:
        problems = []
        if failed := sum(sum(result.errors.values()) for result in self._results):
            problems.append(f"{failed:,} commands have failed")
        if lost := sum(result.lost_connections for result in self._results):
            problems.append(f"{lost:,} connections were lost")
        try:
            measuring.result()
        except asyncio.CancelledError:
            problems.append("interrupted")
        except (CommandFailure, NoAnswerError) as error:
            problems.append(str(error))
        return problems

    async def _find_targets(self) -> None:
        """Chooses all given servers if the load is spread, else the leader."""
        timeout_s, access = self._plan.timeout_s, self._access
        client = LeaderClient(self._servers, timeout_s=timeout_s, access=access)
        self._leader = leader = await client.status()
        if self._plan.spread:
            self._targets = list(self._servers)
            return
        # The given addresses come first: the one that the leader announces may not work from here.
        known = sorted(self._servers, key=lambda server: server != leader.client_address)
        for server in dict.fromkeys([*known, leader.client_address]):
            (status,) = statuses_in(await ask_each([server], timeout_s=timeout_s, access=access))
            if status is not None and status.data_id == leader.data_id:
                self._targets = [server]
                return
        raise CommandFailure(
            f"node {leader.id} leads, but does not answer at {leader.client_address}: add its "
            "address to --servers, or give --spread to use the given nodes"
        )

    async def _check_room(self) -> None:
        """Fails if the keys could not expire, or might cause `OOM` errors for other clients."""
        if 0 < self._leader.level < Since.DATES:
            raise CommandFailure(
                "keys cannot expire at level 1, so those of the benchmark might stay for ever: "
                "raise the level of the cluster as `quorate status` says"
            )
        server, plan = self._targets[0], self._plan
        info = await ask(server, b"INFO", b"memory", timeout_s=plan.timeout_s, access=self._access)
        if not isinstance(info, bytes):
            raise CommandFailure(f"{server} does not report its memory use: {info}")
        sizes = {name: int(size) for name, size in re.findall(rb"(\w+):([0-9]{1,19})\r", info)}
        limit = sizes.get(b"maxmemory", 0)
        room = max(0, limit - sizes.get(b"used_memory_dataset", 0))
        if limit and 2 * plan.data_bytes > room:
            raise CommandFailure(
                f"the keys would take {format_bytes(plan.data_bytes)}, more than half of the "
                f"{format_bytes(room)} that maxmemory leaves: lower --keys or --value-bytes"
            )

    # ------------------------------------------------------------------ loads

    async def _measure_all(self) -> None:
        self._print_beginning()
        await self._create_keys()
        self._print(f"\n{format_headings(self._width)}")
        for shape in self._plan.loads:
            if self._results and not self._plan.spread:
                await self._follow_leader()
            await self._measure(shape)

    async def _follow_leader(self) -> None:
        before = self._leader
        await self._find_targets()
        if self._leader.term != before.term:
            self._print(f"(there was an election: node {self._leader.id} leads)")

    async def _create_keys(self) -> None:
        tally = LoadTally()
        pipeline = max(1, min(_FILLING_PIPELINE, _FILLING_BYTES // (self._plan.value_bytes + 1)))
        with contextlib.closing(Load(tally, timeout_s=self._plan.timeout_s)) as load:
            await load.connect(self._targets, 1, self._access, timeout_s=self._plan.timeout_s)
            creations = takewhile(lambda _: not tally.errors, self._keys.creations())
            await load.send_all(creations, pipeline=pipeline)
        if len(tally.latencies) < self._plan.keys:
            reason = escape(next(iter(tally.errors), "the connection was lost").encode())
            raise CommandFailure(f"the keys could not be written: {with_advice(reason)}")

    async def _measure(self, shape: LoadShape) -> None:
        """Runs a load and reports its result, also if it is interrupted."""
        tally, commands = LoadTally(), self._keys.commands(shape.command)
        timeout_s, servers = self._plan.timeout_s, self._targets
        load = Load(tally, timeout_s=timeout_s, expected=self._keys.reply_to(shape.command))
        with contextlib.closing(load):
            await load.connect(servers, shape.connections, self._access, timeout_s=timeout_s)
            stopwatch = Stopwatch()
            try:
                async with (
                    load.at_full_speed(commands, pipeline=shape.pipeline)
                    if shape.rate is None
                    else load.at_rate(commands, shape.rate)
                ):
                    await load.wait(self._plan.seconds)
            finally:
                seconds, busy = stopwatch.seconds, stopwatch.busy_share
                result = LoadResult(
                    load=shape,
                    servers=servers[: shape.connections],
                    seconds=round(seconds, 3),
                    succeeded=len(tally.latencies),
                    per_second=round(len(tally.latencies) / seconds, 1),
                    latency_ms=tally.latencies.percentiles(),
                    errors=dict(tally.errors.most_common()),
                    lost_connections=load.lost,
                    generator_busy=round(busy, 2),
                    generator_was_limit=busy > _BUSY_SHARE,
                )
                self._results.append(result)
                self._print(format_row(result, self._width))

    # ------------------------------------------------------------------ output

    def _print(self, text: str) -> None:
        if not self._as_json:
            click.echo(text)

    def _print_beginning(self) -> None:
        plan, leader = self._plan, self._leader
        self._print(
            f"cluster: {leader.cluster_id}, {len(leader.members)} "
            f"node{'s' * (len(leader.members) > 1)}; node {leader.id} leads, {leader.build}\n"
            f"loads:   {plan.seconds:g} s each, to {', '.join(self._targets)}"
            f"{'' if plan.spread else ' (the leader)'}{', with TLS' * bool(self._access.tls)}\n"
            f"keys:    {plan.keys:,} named {self._keys.prefix}*, with values of "
            f"{format_bytes(plan.value_bytes)}"
        )

    def _print_end(self, *, keys_removed: bool) -> None:
        if self._as_json:
            report = _ClusterReport(
                key_prefix=self._keys.prefix,
                keys=self._plan.keys,
                value_bytes=self._plan.value_bytes,
                loads=self._results,
                keys_removed=keys_removed,
            )
            click.echo(msgspec.json.format(msgspec.json.encode(report)))
        elif lines := [*notes_on(self._results), *["The keys were removed."] * keys_removed]:
            click.echo("\n".join(["", *lines]))


class _BenchKeys:
    """Encodes the commands that create, use and remove the keys."""

    def __init__(self, plan: Plan) -> None:
        self.prefix = f"quorate-bench:{secrets.token_hex(6)}:"
        self._value = secrets.token_bytes(plan.value_bytes)
        self._created = 0
        """The number of keys that may exist."""
        self._plan = plan
        self._format = self.prefix.encode() + b"%d"

    def creations(self) -> Iterator[bytes]:
        """Yields the `SET` that creates each key."""
        time_to_live_s = self._plan.time_to_live_s
        for number in range(self._plan.keys):
            self._created = number + 1
            yield encode_command(b"SET", self._format % number, self._value, b"EX", time_to_live_s)

    def commands(self, name: str) -> Iterator[bytes]:
        """Yields `SET`s or `GET`s of random keys, without end."""
        rest = (self._value, b"XX", b"KEEPTTL") if name == "SET" else ()
        draw, keys = random.Random().random, self._plan.keys
        while True:
            yield encode_command(name, self._format % int(draw() * keys), *rest)

    def reply_to(self, name: str) -> bytes:
        return b"OK" if name == "SET" else self._value

    async def remove(self, servers: Sequence[str], access: Access) -> str:
        """Removes the keys through any of the nodes. Returns the error; empty on success."""
        loop = asyncio.get_running_loop()
        timeout_s = self._plan.timeout_s
        others = cycle(servers)
        server = next(others)
        deadline = loop.time() + timeout_s
        while self._created:
            first = max(0, self._created - _KEYS_PER_DELETION)
            keys = [self._format % number for number in range(first, self._created)]
            try:  # half of the time is left for another node
                reply = await ask(server, b"DEL", *keys, timeout_s=timeout_s / 2, access=access)
            except AccessRefusedError as error:
                return str(error)
            except NoAnswerError as error:
                problem = str(error)
            else:
                if isinstance(reply, int):
                    self._created, deadline = first, loop.time() + timeout_s
                    continue
                problem = f"{server} answers {reply!s}"
            if loop.time() >= deadline:
                return problem
            server = next(others)
            await asyncio.sleep(_RETRY_S)
        return ""


def _allow_files(wanted: int) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < wanted:
        raise CommandFailure(
            f"this process may open only {hard} files: lower --connections, or raise `ulimit -n`"
        )
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def _cancel_at_signal(task: asyncio.Task[None]) -> None:
    """The first signal cancels the task; a second one ends the process at once."""
    loop = asyncio.get_running_loop()

    def cancel() -> None:
        task.cancel()
        for number in _STOP_SIGNALS:
            loop.remove_signal_handler(number)
            signal.signal(number, signal.SIG_DFL)
        click.echo("quorate: removing the keys; Ctrl-C again leaves them to expire", err=True)

    for number in _STOP_SIGNALS:
        loop.add_signal_handler(number, cancel)
