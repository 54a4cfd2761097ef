"""Runs the loads of `quorate bench` on a cluster, and removes its keys however the run ends."""

import asyncio
import contextlib
import resource
import signal
from collections.abc import Sequence
from itertools import takewhile

import click
import msgspec
import uvloop

from quorate.admin.access_advice import with_advice
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.bench.keys import BenchKeys
from quorate.cli.bench.plan import LoadShape, Plan
from quorate.cli.bench.results import (
    ClusterReport,
    LoadResult,
    LoadTally,
    format_headings,
    format_row,
    notes_on,
    result_of,
)
from quorate.cli.bench.targets import Targets, check_room, find_targets
from quorate.cli.common.formatting import format_bytes
from quorate.cli.shell.text import escape
from quorate.client.connection.access import Access
from quorate.client.connection.ask import NoAnswerError
from quorate.node.findings.definition import format_duration
from quorate.tools.bench.load import Load
from quorate.tools.bench.stopwatch import Stopwatch

_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)
_OTHER_FILES = 64
_FILLING_PIPELINE = 256
_FILLING_BYTES = 2**20


def bench_cluster(servers: Sequence[str], access: Access, plan: Plan, *, as_json: bool) -> None:
    """Runs the loads and prints the results; then raises `CommandFailure` if anything failed."""
    _allow_files(max(shape.connections for shape in plan.loads) + _OTHER_FILES)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(_Run(servers, access, plan, as_json=as_json).run())


def _allow_files(wanted: int) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < wanted:
        raise CommandFailure(
            f"this process may open only {hard} files: lower --connections, or raise `ulimit -n`"
        )
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


class _Run:
    def __init__(
        self, servers: Sequence[str], access: Access, plan: Plan, *, as_json: bool
    ) -> None:
        self._servers = servers
        self._access = access
        self._plan = plan
        self._as_json = as_json
        self._keys = BenchKeys(plan)
        self._width = max(len(str(shape)) for shape in plan.loads)
        self._targets: Targets
        self._results: list[LoadResult] = []

    async def run(self) -> None:
        try:
            self._targets = await find_targets(self._servers, self._access, self._plan)
            await check_room(self._targets, self._access, self._plan)
        except NoAnswerError as error:
            raise CommandFailure(with_advice(error)) from error
        measuring = asyncio.create_task(self._measure_all())
        _cancel_at_signal(measuring)
        await asyncio.wait([measuring])
        servers = list(dict.fromkeys([*self._targets.servers, *self._servers]))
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
        before = self._targets.leader
        self._targets = await find_targets(self._servers, self._access, self._plan)
        if self._targets.leader.term != before.term:
            self._print(f"(there was an election: node {self._targets.leader.id} leads)")

    async def _create_keys(self) -> None:
        tally = LoadTally()
        pipeline = max(1, min(_FILLING_PIPELINE, _FILLING_BYTES // (self._plan.value_bytes + 1)))
        with contextlib.closing(Load(tally, timeout_s=self._plan.timeout_s)) as load:
            await load.connect(
                self._targets.servers, 1, self._access, timeout_s=self._plan.timeout_s
            )
            creations = takewhile(lambda _: not tally.errors, self._keys.creations())
            await load.send_all(creations, pipeline=pipeline)
        if len(tally.latencies) < self._plan.keys:
            reason = escape(next(iter(tally.errors), "the connection was lost").encode())
            raise CommandFailure(f"the keys could not be written: {with_advice(reason)}")

    async def _measure(self, shape: LoadShape) -> None:
        """Runs a load and reports its result, also if it is interrupted."""
        tally, commands = LoadTally(), self._keys.commands(shape.command)
        timeout_s, servers = self._plan.timeout_s, self._targets.servers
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
                result = result_of(shape, servers, tally, stopwatch, lost_connections=load.lost)
                self._results.append(result)
                self._print(format_row(result, self._width))

    # ------------------------------------------------------------------ output

    def _print(self, text: str) -> None:
        if not self._as_json:
            click.echo(text)

    def _print_beginning(self) -> None:
        plan, leader = self._plan, self._targets.leader
        self._print(
            f"cluster: {leader.cluster_id}, {len(leader.members)} "
            f"node{'s' * (len(leader.members) > 1)}; node {leader.id} leads, {leader.build}\n"
            f"loads:   {plan.seconds:g} s each, to {', '.join(self._targets.servers)}"
            f"{'' if plan.spread else ' (the leader)'}{', with TLS' * bool(self._access.tls)}\n"
            f"keys:    {plan.keys:,} named {self._keys.prefix}*, with values of "
            f"{format_bytes(plan.value_bytes)}"
        )

    def _print_end(self, *, keys_removed: bool) -> None:
        if self._as_json:
            report = ClusterReport(
                key_prefix=self._keys.prefix,
                keys=self._plan.keys,
                value_bytes=self._plan.value_bytes,
                loads=self._results,
                keys_removed=keys_removed,
            )
            click.echo(msgspec.json.format(msgspec.json.encode(report)))
        elif lines := [*notes_on(self._results), *["The keys are removed."] * keys_removed]:
            click.echo("\n".join(["", *lines]))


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
