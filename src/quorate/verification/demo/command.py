"""`quorate demo`: shows that acknowledged writes survive crashes.

The demo starts a temporary three-node cluster and clients that append continuously. It kills and
restarts first the leader and then all nodes at once. Finally it reads every key from every node,
and prints how many appends were lost, duplicated or misplaced.
"""

import asyncio
import contextlib
import signal
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import click
import msgspec

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.up.cluster import LocalCluster, poll
from quorate.cli.up.cluster_file import LocalClusterError
from quorate.client.connection.ask import NoAnswerError, ask
from quorate.client.drivers.notices import silence_notices
from quorate.protocol.status import NodeStatus
from quorate.raft.configuration import NodeId
from quorate.runtime.files.directories import temporary_directory
from quorate.server.process.output import write_output_in_background
from quorate.verification.demo.display import Display, NodeSample, PlainDisplay, Sample
from quorate.verification.demo.workload import (
    CLERKS,
    KEYS_PER_CLERK,
    Workload,
    WrongAppends,
    total,
    verify,
)

MIN_APPENDS = 5_000
"""The minimum number of acknowledged appends for the demo to pass."""

_TIMEOUT_S = 60.0  # per step, long enough for slow machines
_SAMPLE_S = 0.25
_MIN_SAMPLE_S = 0.02
_STEADY_S = 3.0
_ONE_DOWN_S = 2.0
_ALL_DOWN_S = 0.5
_AFTERWARDS_S = 2.0


class DemoFailedError(Exception):
    """A step has timed out."""


class DemoResult(msgspec.Struct, frozen=True, kw_only=True):
    """The final append counts. Each error count is the maximum over all nodes."""

    acknowledged: int
    unknown: int
    tallies: dict[NodeId, WrongAppends]
    """For each node, the wrong appends in its copy of the data."""

    @property
    def lost(self) -> int:
        return max(tally.lost for tally in self.tallies.values())

    @property
    def doubled(self) -> int:
        return max(tally.doubled for tally in self.tallies.values())

    @property
    def misplaced(self) -> int:
        return max(tally.misplaced + tally.unexpected for tally in self.tallies.values())

    @property
    def has_passed(self) -> bool:
        """Whether there are enough acknowledged appends, and none is wrong."""
        is_clean = all(tally.is_clean for tally in self.tallies.values())
        return is_clean and self.acknowledged >= MIN_APPENDS


class Demo:
    """Runs the demo on three nodes that are not running yet."""

    def __init__(self, cluster: LocalCluster, display: Display) -> None:
        self._cluster = cluster
        self._display = display
        self._workload = Workload(cluster.servers)
        self._loop = asyncio.get_running_loop()
        self._begun_at = self._loop.time()
        self._sampled_at = self._begun_at
        self._sampled_acknowledged = 0

    async def run(self) -> DemoResult:
        """Runs all steps.

        Raises:
            DemoFailedError: a step has timed out.
            LocalClusterError: the nodes could not be started.
            NoAnswerError: a node did not reply in the verification.
        """
        async with self._sampled():
            await self._start_cluster()
            await self._start_clients()
            killed = await self._kill_the_leader()
            await self._restart(killed)
            await self._kill_all()
            await self._wait_for_appends(more_than=MIN_APPENDS - 1)
            self._print("the clients finish their appends and stop")
            await self._workload.stop()
        await self._show_sample()
        return await self._verify()

    # ------------------------------------------------------------------ the steps

    async def _start_cluster(self) -> None:
        self._cluster.start()
        pids = ", ".join(str(self._cluster.pid(member.id)) for member in self._cluster.members)
        self._print(
            f"three servers start as processes {pids}, with data in {self._cluster.directory}"
        )
        leader = await self._cluster.wait_until_serving(_TIMEOUT_S)
        self._print(f"node {leader.id} was elected; the cluster serves reads and writes")

    async def _start_clients(self) -> None:
        self._workload.start()
        self._print(
            f"{CLERKS} clients append to {CLERKS * KEYS_PER_CLERK} keys without a pause. Each "
            "append has a unique number, and each acknowledgement is recorded"
        )
        await asyncio.sleep(_STEADY_S)

    async def _kill_the_leader(self) -> NodeId:
        leader = await self._leader()
        self._workload.watch_pause()
        pid = self._cluster.pid(NodeId(leader.id))
        self._cluster.kill(NodeId(leader.id))
        self._print(f"kill -9 of process {pid}: node {leader.id}, the leader, is dead")
        successor = await self._leader(after_term=leader.term)
        self._print(f"node {successor.id} was elected for term {successor.term}")
        await asyncio.sleep(_ONE_DOWN_S)
        self._print(
            f"service paused for {self._workload.longest_pause_s:.2f} s: the longest time since "
            "the kill without an acknowledgement. Two of three nodes continue"
        )
        return NodeId(leader.id)

    async def _restart(self, node: NodeId) -> None:
        leader = await self._leader()
        begun_at = self._loop.time()
        self._cluster.start_node(node)
        self._print(
            f"node {node} is started again; meanwhile the others have committed the log up to "
            f"index {leader.commit_index:,}"
        )
        status = await self._applied(node, leader.commit_index)
        self._print(
            f"node {node} has caught up: it has applied the log up to index "
            f"{status.last_applied:,}, {self._loop.time() - begun_at:.2f} s after its start, while "
            "the clients continued"
        )
        await asyncio.sleep(_AFTERWARDS_S)

    async def _kill_all(self) -> None:
        self._workload.watch_pause()
        acknowledged = self._workload.acknowledged
        self._cluster.kill(*self._cluster.running)
        self._print(
            f"kill -9 of all three at once, during appends; {acknowledged:,} were acknowledged. "
            "Only the data on disk remains"
        )
        await asyncio.sleep(_ALL_DOWN_S)
        acknowledged = self._workload.acknowledged
        self._cluster.start()
        self._print("all three are started again; the clients have kept retrying")
        await self._wait_for_appends(more_than=acknowledged)
        leader = await self._leader()
        self._print(
            f"appends are acknowledged again, {self._workload.longest_pause_s:.2f} s after the "
            f"kill; node {leader.id} leads term {leader.term}"
        )
        await asyncio.sleep(_AFTERWARDS_S)

    async def _verify(self) -> DemoResult:
        records = self._workload.records
        self._print(
            f"each node is asked for all {len(records)} keys, and replies from its own copy"
        )
        tallies: dict[NodeId, WrongAppends] = {}
        for member in self._cluster.members:
            tallies[member.id] = total(
                [verify(record, await self._value(member.client, record.key)) for record in records]
            )
        return DemoResult(
            acknowledged=self._workload.acknowledged,
            unknown=sum(len(record.unknown) for record in records),
            tallies=tallies,
        )

    async def _value(self, server: str, key: bytes) -> bytes:
        reply = await ask(server, b"GET", key, timeout_s=_TIMEOUT_S)
        if not isinstance(reply, bytes):
            raise DemoFailedError(f"{server} did not answer GET {key.decode()}: {reply}")
        return reply

    # ------------------------------------------------------------------ waiting

    async def _leader(self, *, after_term: int = 0) -> NodeStatus:
        async def elected() -> NodeStatus | None:
            leader = await self._cluster.leader()
            return leader if leader and leader.term > after_term else None

        return await _wait_for("a leader", elected)

    async def _applied(self, node: NodeId, index: int) -> NodeStatus:
        async def caught_up() -> NodeStatus | None:
            status = await self._cluster.status(node)
            return status if status and status.last_applied >= index else None

        return await _wait_for(f"node {node} to catch up", caught_up)

    async def _wait_for_appends(self, *, more_than: int) -> None:
        async def has_more() -> bool:
            return self._workload.acknowledged > more_than

        await _wait_for("an acknowledgement", has_more)

    # ------------------------------------------------------------------ sampling

    @contextlib.asynccontextmanager
    async def _sampled(self) -> AsyncIterator[None]:
        """Shows the state of the cluster until the steps end, then cancels the clients."""
        sampler = asyncio.create_task(self._sample())
        try:
            yield
        finally:
            sampler.cancel()
            self._workload.cancel()

    async def _sample(self) -> None:
        while True:
            await self._show_sample()
            await asyncio.sleep(_SAMPLE_S)

    async def _show_sample(self) -> None:
        statuses = await self._cluster.statuses()
        now, acknowledged = self._loop.time(), self._workload.acknowledged
        new = acknowledged - self._sampled_acknowledged
        rate = new / max(now - self._sampled_at, _MIN_SAMPLE_S)
        self._sampled_at, self._sampled_acknowledged = now, acknowledged
        running = self._cluster.running
        nodes = [
            NodeSample(member.id, member.id in running, status)
            for member, status in zip(self._cluster.members, statuses, strict=True)
        ]
        self._display.show(Sample(now - self._begun_at, acknowledged, rate, nodes))

    def _print(self, text: str) -> None:
        self._display.print_event(self._loop.time() - self._begun_at, text)


async def _wait_for[ResultT](what: str, check: Callable[[], Awaitable[ResultT | None]]) -> ResultT:
    try:
        return await poll(check, _TIMEOUT_S)
    except TimeoutError as error:
        raise DemoFailedError(
            f"timed out after {_TIMEOUT_S:g} s while waiting for {what}"
        ) from error


# ---------------------------------------------------------------------- the command


@click.command()
@click.pass_context
def demo(ctx: click.Context) -> None:
    """Kills real servers while clients write, then checks every write. Takes half a minute.

    The exit status is 0 only if at least 5,000 writes were acknowledged and none of them was lost
    or duplicated.
    """
    write_output_in_background(exit_flush_s=None)
    silence_notices()
    try:
        with tempfile.TemporaryDirectory(
            prefix="quorate-demo-", dir=temporary_directory()
        ) as directory:
            result = asyncio.run(_run(Path(directory), _display()))
    except (DemoFailedError, LocalClusterError, NoAnswerError) as error:
        raise CommandFailure(f"the demo has failed: {error}") from error
    except asyncio.CancelledError as error:
        raise click.Abort from error
    _print_result(result)
    if not result.has_passed:
        ctx.exit(ExitStatus.FAILED)


async def _run(directory: Path, display: Display) -> DemoResult:
    task = asyncio.current_task()
    assert task is not None
    # asyncio.run() already does this for Ctrl-C.
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    with LocalCluster.create(directory) as cluster, display:
        return await Demo(cluster, display).run()


def _display() -> Display:
    if not sys.stdout.isatty():
        return PlainDisplay()
    # `rich` takes a tenth of a second to import, so it is only imported for a terminal.
    from quorate.verification.demo.live_display import LiveDisplay  # noqa: PLC0415

    return LiveDisplay()


def _print_result(result: DemoResult) -> None:
    click.echo("")
    click.echo(f"{result.acknowledged:>10,}  appends acknowledged")
    click.echo(f"{result.unknown:>10,}  appends with an unknown outcome: stored once or never")
    click.echo(f"{result.lost:>10,}  lost: acknowledged, but not stored")
    click.echo(f"{result.doubled:>10,}  doubled: stored more than once")
    click.echo(f"{result.misplaced:>10,}  misplaced: out of order, or stored although rejected")
    click.echo("")
    if result.has_passed:
        click.echo("PASSED: every acknowledged append is on all three nodes, once and in order")
    elif result.acknowledged < MIN_APPENDS:
        click.echo(f"FAILED: fewer than {MIN_APPENDS:,} appends were acknowledged")
    else:
        click.echo("FAILED: the servers do not hold what they acknowledged")
