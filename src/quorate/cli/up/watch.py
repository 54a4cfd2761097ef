"""While a cluster runs, `quorate up` reports its changes and stops nodes that were removed."""

import asyncio
from pathlib import Path

import click

from quorate.admin.survey import ask_each, statuses_in
from quorate.cli.common.terminal import is_interactive, take_enter
from quorate.cli.up.advice import first_steps, restart_command
from quorate.cli.up.dead_nodes import DeadNodes
from quorate.cli.up.restart_requests import accepting_requests
from quorate.client.connection.ask import AccessRefusedError, leader_among
from quorate.client.connection.environment import PASSWORD_VARIABLE
from quorate.protocol.status import MemberStatus, NodeStatus
from quorate.raft.configuration import NodeId
from quorate.tools.local_cluster.cluster import LocalCluster
from quorate.tools.local_cluster.cluster_file import LocalClusterError

_ANSWER_TIMEOUT_S = 0.5
_POLL_S = 0.2
_MAX_LEADERLESS_POLLS = 15
"""After this many polls without a leader, about 3 s, `up` reports that there is none."""


async def watch(cluster: LocalCluster, directory: Path, stop: asyncio.Event) -> None:
    """Reports changes, and starts dead nodes again on request, until `stop` is set.

    Args:
        cluster: the cluster, with its nodes started.
        directory: its `--dir`.
        stop: ends the call.

    Raises:
        LocalClusterError: all nodes have ended.
    """
    by_command = f"run `{restart_command(directory)}`"
    dead = DeadNodes(cluster, f"press Enter or {by_command}" if is_interactive() else by_command)
    async with accepting_requests(cluster.directory, dead.restart_and_wait):
        await _poll(cluster, dead, _Reporter(cluster, directory, dead), stop)


async def _poll(
    cluster: LocalCluster, dead: DeadNodes, reporter: "_Reporter", stop: asyncio.Event
) -> None:
    # If this task fails, all nodes have ended or ask for a login. The loop below notices both.
    serving = asyncio.create_task(cluster.wait_until_serving(float("inf")))
    try:
        while not stop.is_set():
            dead.report_exits()
            if take_enter():
                dead.restart()
            if not cluster.running:
                raise LocalClusterError("all nodes have ended")
            if serving.done():
                await reporter.report_changes()
            try:
                await asyncio.wait_for(stop.wait(), _POLL_S)
            except TimeoutError:
                continue
    finally:
        serving.cancel()
        await asyncio.gather(serving, return_exceptions=True)


def _is_different_member(member: MemberStatus, known: MemberStatus | None) -> bool:
    """Whether these are different members. A founding member's data id may still be empty."""
    return known is None or len({member.data_id, known.data_id} - {""}) > 1


class _Reporter:
    """Reports new leaders and members, and stops nodes that were removed from the cluster."""

    def __init__(self, cluster: LocalCluster, directory: Path, dead: DeadNodes) -> None:
        self._cluster = cluster
        self._directory = directory
        self._dead = dead
        self._servers = cluster.servers
        self._members: dict[int, MemberStatus] = {}
        self._leader: tuple[int, int] | None = None
        self._polls_without = 0
        self._is_refused = False
        self._is_ready = False

    async def report_changes(self) -> None:
        """Asks the members for their status, and reports what has changed since the last call."""
        access = self._cluster.access
        answers = await ask_each(self._servers, timeout_s=_ANSWER_TIMEOUT_S, access=access)
        if any(isinstance(answer, AccessRefusedError) for answer in answers):
            if not self._is_refused:
                click.echo(
                    "the cluster asks for a login, so leaders and members are not reported here: "
                    f"see `quorate status --servers {','.join(self._servers)}`"
                )
            self._is_refused = True
            await self._report_ready_without_login()
            return
        self._is_refused = False
        statuses = [status for status in statuses_in(answers) if status is not None]
        leader = leader_among(statuses)
        if leader is not None and (self._leader is None or leader.term >= self._leader[1]):
            self._report_members(leader)
            self._report_leader(leader)
            return
        # The leader may be a node that has just joined, so all known members are asked next time.
        for status in statuses:
            addresses = [m.client_address for m in status.members if m.client_address]
            self._servers += [address for address in addresses if address not in self._servers]
        self._polls_without += 1
        if self._polls_without == _MAX_LEADERLESS_POLLS:
            click.echo(
                "no leader: the nodes cannot elect one; to find out why, run `quorate explain "
                f"--servers {','.join(self._servers)}`"
            )

    async def _report_ready_without_login(self) -> None:
        if self._is_ready:
            return
        if any(await asyncio.gather(*map(self._cluster.is_ready, self._cluster.running))):
            self._report_ready(f"log in with {PASSWORD_VARIABLE} or --password-file")

    def _report_ready(self, remark: str) -> None:
        self._is_ready = True
        click.echo(f"ready: {remark}; clients: {','.join(self._servers)}")
        click.echo(first_steps(self._directory, self._servers))

    def _report_leader(self, leader: NodeStatus) -> None:
        self._polls_without = 0
        if not self._is_ready:
            self._report_ready(f"node {leader.id} leads")
        elif self._leader != (leader.id, leader.term):
            click.echo(f"new leader: node {leader.id} leads term {leader.term}")
        self._leader = (leader.id, leader.term)

    def _report_members(self, leader: NodeStatus) -> None:
        if not leader.configuration_is_committed:
            return
        members = {member.id: member for member in leader.members}
        for node, before in self._members.items():
            if _is_different_member(before, members.get(node)):
                self._dead.retire(NodeId(node))
        for node, member in members.items():
            if self._members and _is_different_member(member, self._members.get(node)):
                click.echo(f"node {node}: joined the cluster, clients {member.client_address}")
        self._members = members
        self._servers = [
            member.client_address for _, member in sorted(members.items()) if member.client_address
        ]
