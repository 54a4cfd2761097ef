"""Reports the nodes of `quorate up` that die, and starts them again on request."""

import asyncio

import click

from quorate.cli.up.restart_requests import RESTART_TIMEOUT_S, RestartOutcome
from quorate.raft.configuration import NodeId
from quorate.tools.local_cluster.cluster import LocalCluster
from quorate.tools.local_cluster.cluster_file import LocalClusterError

_POLL_S = 0.1


def report_start(cluster: LocalCluster, node: NodeId) -> None:
    member = next(member for member in cluster.members if member.id == node)
    click.echo(
        f"node {node}: started, pid {cluster.pid(node)}, clients {member.client}, peers "
        f"{member.peer}, log {cluster.log_path(node)}"
    )


class DeadNodes:
    """The members that this process has started, and that have ended since.

    Args:
        cluster: the cluster.
        how_to_restart: what the user has to do, such as `press Enter`.
    """

    def __init__(self, cluster: LocalCluster, how_to_restart: str) -> None:
        self._cluster = cluster
        self._how_to_restart = how_to_restart
        self._reasons: dict[NodeId, str] = {}
        self._removed: set[NodeId] = set()

    def report_exits(self) -> None:
        for node, reason in self._cluster.take_exits():
            if node in self._removed:
                click.echo(f"node {node}: stopped")
                continue
            self._reasons[node] = reason
            advice = f"; to start it again, {self._how_to_restart}" if self._cluster.running else ""
            click.echo(f"node {node}: died, {reason}{advice}")

    def retire(self, node: NodeId) -> None:
        """Stops a node that was removed from the cluster, and never starts it again."""
        if node in self._cluster.running and node not in self._removed:
            click.echo(f"node {node}: removed from the cluster, stopping it")
            self._removed.add(node)
            self._cluster.begin_stop(node)
        else:
            click.echo(f"node {node}: removed from the cluster")
            self._reasons.pop(node, None)

    def restart(self) -> list[NodeId]:
        """Starts the dead nodes, and returns them. One that cannot be started stays dead."""
        self.report_exits()
        nodes = sorted(self._reasons)
        for node in nodes:
            try:
                self._cluster.start_node(node)
            except LocalClusterError as error:
                self._reasons[node] = str(error)
                click.echo(f"node {node}: not started, {error}")
            else:
                del self._reasons[node]
                report_start(self._cluster, node)
        return nodes

    async def restart_and_wait(self) -> RestartOutcome:
        """Starts the dead nodes, and waits until each serves or has died again."""
        deadline = asyncio.get_running_loop().time() + RESTART_TIMEOUT_S
        failures = {node: await self._why_not_serving(node, deadline) for node in self.restart()}
        return RestartOutcome(
            serving=[node for node, failure in failures.items() if not failure],
            failures=[f"node {node} {failure}" for node, failure in failures.items() if failure],
        )

    async def _why_not_serving(self, node: NodeId, deadline: float) -> str:
        while not await self._cluster.is_ready(node):
            if node in self._reasons:
                return f"did not start, {self._reasons[node]}"
            if asyncio.get_running_loop().time() >= deadline:
                return "runs, but does not serve yet: run `quorate explain`"
            await asyncio.sleep(_POLL_S)
        return ""
