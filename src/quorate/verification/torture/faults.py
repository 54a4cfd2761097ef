"""Defines the faults of `quorate torture`, and the injectors that choose them from a seed.

One injector handles processes and disks, and another handles the network. Each keeps at most one
fault active. A majority is therefore available most of the time, but not always: the two faults may
overlap, and sometimes all nodes are killed at once.
"""

import asyncio
import contextlib
import random
from collections.abc import Awaitable, Callable, Mapping, Sequence

import msgspec

from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.core.errors import ClerkError
from quorate.raft.configuration import NodeId
from quorate.runtime.clock import monotonic_us
from quorate.testing.proxies import Proxy
from quorate.verification.torture.cluster import ClusterUnderTest, NotRecoveredError
from quorate.verification.torture.faulty_disk import DiskFaults, ReportedSpace

FAULT_DURATION_S = (0.3, 4.0)
"""The range of a fault's duration. Recovery may take longer."""
PAUSE_S = (0.3, 2.5)
"""The range of the pause between a recovery and the next fault."""

Log = Callable[[str], None]
Fault = Callable[[float, Log], Awaitable[None]]
"""Injects and logs a fault for about the given number of seconds, then waits for recovery.

Raises:
    NotRecoveredError: the cluster has not recovered.
"""


class InjectedFault(msgspec.Struct):
    """A fault that was injected. Times are microseconds."""

    kind: str
    started: int
    ended: int = 0
    """When the cluster had recovered."""
    messages: list[str] = []


class FaultInjector:
    """Injects one fault after another.

    Args:
        injected: the list to which each fault is added.
    """

    def __init__(
        self,
        kinds: Mapping[str, Fault],
        rng: random.Random,
        injected: list[InjectedFault],
        log: Log,
    ) -> None:
        self._kinds = kinds
        self._rng = rng
        self._injected = injected
        self._log = log

    async def run(self, until: int) -> None:
        """Injects faults until this time (microseconds), and waits for the last recovery.

        Each kind occurs once before any is repeated.
        """
        remaining: list[str] = []
        while monotonic_us() < until:
            if not remaining:
                remaining = list(self._kinds)
                self._rng.shuffle(remaining)
            await self._inject(remaining.pop())
            await asyncio.sleep(self._rng.uniform(*PAUSE_S))

    async def _inject(self, kind: str) -> None:
        fault = InjectedFault(kind, monotonic_us())
        self._injected.append(fault)

        def log(message: str) -> None:
            fault.messages.append(message)
            self._log(message)

        try:
            await self._kinds[kind](self._rng.uniform(*FAULT_DURATION_S), log)
        except NotRecoveredError as error:
            # Not an error yet: the other injector's fault may prevent the recovery.
            log(str(error))
        fault.ended = monotonic_us()


async def _leader_of(cluster: ClusterUnderTest, rng: random.Random) -> NodeId:
    """Returns the leader, or any node while there is none."""
    leader = await cluster.leader()
    return rng.choice(cluster.nodes) if leader is None else NodeId(leader.id)


def _names(nodes: Sequence[NodeId]) -> str:
    *first, last = sorted(nodes)
    if not first:
        return f"node {last}"
    return f"nodes {', '.join(map(str, first))} and {last}"


# ------------------------------------------------------------------ processes and disks

_STALL_S = 60.0
"""Longer than any fault, but finite, so that a stalled server still exits if the test is killed."""
_SYNC_DELAY_S = (0.02, 0.3)
_DISK_FAULT_EXIT_TIMEOUT_S = 5.0
_KILL_DURING_REJOIN_S = (0.3, 2.0)
_TRANSFER_INTERVAL_S = 0.5


class MachineFaults:
    """Faults of processes and disks. The random generator chooses nodes and details."""

    def __init__(self, cluster: ClusterUnderTest, rng: random.Random) -> None:
        self._cluster = cluster
        self._rng = rng

    @property
    def kinds(self) -> dict[str, Fault]:
        return {
            "kill -9": self._kill_minority,
            "kill -9 of the leader": self._kill_leader,
            "kill -9 of all": self._kill_all,
            "pause": self._pause_one,
            "pause of the leader": self._pause_leader,
            "restart": self._restart_one,
            "rolling restart": self._rolling_restart,
            "stalled disk": self._stall_syncs,
            "slow disk": self._delay_syncs,
            "failing sync": self._fail_syncs,
            "full disk": self._fill_disk,
            "lost data": self._lose_data,
            "leadership transfers": self._transfer_leadership,
        }

    async def _kill_minority(self, seconds: float, log: Log) -> None:
        nodes = self._cluster.nodes
        count = self._rng.randint(1, (len(nodes) - 1) // 2)
        await self._kill(self._rng.sample(nodes, count), seconds, log)

    async def _kill_leader(self, seconds: float, log: Log) -> None:
        await self._kill([await _leader_of(self._cluster, self._rng)], seconds, log)

    async def _kill_all(self, seconds: float, log: Log) -> None:
        await self._kill(self._cluster.nodes, seconds / 2, log)

    async def _kill(self, nodes: Sequence[NodeId], seconds: float, log: Log) -> None:
        log(f"kill -9 of {_names(nodes)}")
        self._cluster.kill(*nodes)
        await asyncio.sleep(seconds)
        for node in nodes:
            self._cluster.start_if_down(node)
        for node in nodes:
            await self._cluster.recover_node(node)

    async def _pause_one(self, seconds: float, log: Log) -> None:
        await self._pause(self._any(), seconds, log)

    async def _pause_leader(self, seconds: float, log: Log) -> None:
        await self._pause(await _leader_of(self._cluster, self._rng), seconds, log)

    async def _pause(self, node: NodeId, seconds: float, log: Log) -> None:
        log(f"SIGSTOP to node {node}")
        self._cluster.pause(node)
        await asyncio.sleep(seconds)
        self._cluster.resume(node)
        await self._cluster.recover_node(node)

    async def _restart_one(self, seconds: float, log: Log) -> None:
        node = self._any()
        log(f"SIGTERM to node {node}")
        await self._cluster.stop_node(node)
        await asyncio.sleep(seconds / 2)
        await self._cluster.recover_node(node)

    async def _rolling_restart(self, _seconds: float, log: Log) -> None:
        log("all nodes are restarted, one after the other")
        for node in self._cluster.nodes:
            await self._cluster.stop_node(node)
            await self._cluster.recover_node(node)

    async def _lose_data(self, seconds: float, log: Log) -> None:
        for node in self._cluster.nodes_without_data:  # never two at a time
            await self._cluster.recover_node(node)
        node = self._any()
        log(f"node {node} is killed and loses all its data")
        self._cluster.delete_data(node)
        await asyncio.sleep(seconds / 2)
        if self._rng.random() < 0.5:
            await self._cluster.recover_node(node)
        else:
            await asyncio.gather(
                self._cluster.recover_node(node), self._kill_during_rejoin(node, log)
            )

    async def _kill_during_rejoin(self, node: NodeId, log: Log) -> None:
        await asyncio.sleep(self._rng.uniform(*_KILL_DURING_REJOIN_S))
        log(f"kill -9 of node {node} while it rejoins, or soon after")
        self._cluster.kill(node)
        self._cluster.start_if_down(node)

    async def _transfer_leadership(self, seconds: float, log: Log) -> None:
        log("leadership is transferred repeatedly")
        count = max(1, round(seconds / _TRANSFER_INTERVAL_S))
        agreed = 0
        for _ in range(count):
            agreed += await self._cluster.transfer_leadership()
            await asyncio.sleep(_TRANSFER_INTERVAL_S)
        log(f"the leader has agreed to {agreed} of {count} transfers")

    async def _stall_syncs(self, seconds: float, log: Log) -> None:
        faults = DiskFaults(sync_delay_s=_STALL_S)
        await self._slow_down_disk(faults, "fsync hangs", seconds, log)

    async def _delay_syncs(self, seconds: float, log: Log) -> None:
        delay_s = self._rng.uniform(*_SYNC_DELAY_S)
        message = f"each fsync takes {delay_s * 1000:.0f} ms longer"
        await self._slow_down_disk(DiskFaults(sync_delay_s=delay_s), message, seconds, log)

    async def _slow_down_disk(
        self, faults: DiskFaults, message: str, seconds: float, log: Log
    ) -> None:
        node = await self._leader_or_any()
        log(f"disk of node {node}: {message}")
        await self._impair_disk(node, faults, seconds)

    async def _fail_syncs(self, seconds: float, log: Log) -> None:
        node = await self._leader_or_any()
        log(f"disk of node {node}: fsync fails")
        await self._break_disk(node, DiskFaults(syncs_fail=True), seconds, log)

    async def _fill_disk(self, seconds: float, log: Log) -> None:
        node = await self._leader_or_any()
        free_space = self._rng.choice((ReportedSpace.NO_GROWTH, ReportedSpace.NONE))
        faults = DiskFaults(free_space=free_space)
        if free_space is ReportedSpace.NONE:
            log(f"disk of node {node}: no space left")
            await self._break_disk(node, faults, seconds, log)
        else:
            # The node keeps running until its log must grow, but cannot take snapshots.
            log(f"disk of node {node}: files cannot grow")
            await self._impair_disk(node, faults, seconds)

    async def _impair_disk(self, node: NodeId, faults: DiskFaults, seconds: float) -> None:
        """Injects a fault that a node may survive."""
        self._cluster.set_disk_faults(node, faults)
        await asyncio.sleep(seconds)
        await self._cluster.repair_disk(node)
        await self._cluster.recover_node(node)

    async def _break_disk(self, node: NodeId, faults: DiskFaults, seconds: float, log: Log) -> None:
        """Injects a fault that makes the node exit, and restarts it once before the repair.

        A partitioned node may have nothing to write, in which case it keeps running.
        """
        self._cluster.set_disk_faults(node, faults)
        if await self._cluster.wait_for_exit(node, _DISK_FAULT_EXIT_TIMEOUT_S):
            log(f"node {node} has exited; it is restarted before its disk is repaired")
            self._cluster.start_if_down(node)
            await self._cluster.wait_for_exit(node, _DISK_FAULT_EXIT_TIMEOUT_S)
            await asyncio.sleep(seconds / 2)
        await self._cluster.repair_disk(node)
        await self._cluster.recover_node(node)

    def _any(self) -> NodeId:
        return self._rng.choice(self._cluster.nodes)

    async def _leader_or_any(self) -> NodeId:
        return (
            await _leader_of(self._cluster, self._rng) if self._rng.random() < 0.5 else self._any()
        )


# ------------------------------------------------------------------ the network

_FLAP_S = 0.2
_MAX_DELAY_S = (0.005, 0.15)
_SLOW_LINK_BYTES_PER_S = (5_000.0, 100_000.0)
_SLOW_NETWORK_BYTES_PER_S = (200_000.0, 2_000_000.0)
_LARGE_VALUE_BYTES = 500_000


class ProxyFaults:
    """Network faults between the nodes. The random generator chooses nodes and details."""

    def __init__(self, cluster: ClusterUnderTest, rng: random.Random) -> None:
        self._cluster = cluster
        self._proxies = cluster.proxies
        self._rng = rng

    @property
    def kinds(self) -> dict[str, Fault]:
        return {
            "isolated leader": self._isolate_leader,
            "isolated node": self._isolate_one,
            "partition": self._partition,
            "one-way cut": self._cut_one_way,
            "flapping network": self._flap,
            "delays": self._delay,
            "slow link": self._slow_link,
            "slow network": self._slow_network,
            "broken connections": self._disconnect,
        }

    async def _isolate_leader(self, seconds: float, log: Log) -> None:
        await self._isolate(await _leader_of(self._cluster, self._rng), seconds, log)

    async def _isolate_one(self, seconds: float, log: Log) -> None:
        await self._isolate(self._any(), seconds, log)

    async def _isolate(self, node: NodeId, seconds: float, log: Log) -> None:
        log(f"node {node} is partitioned from the others")
        await self._block(self._proxies.between([node], self._cluster.nodes), seconds)

    async def _partition(self, seconds: float, log: Log) -> None:
        nodes = self._cluster.nodes
        minority = self._rng.sample(nodes, self._rng.randint(1, (len(nodes) - 1) // 2))
        log(f"{_names(minority)} and the others cannot reach each other")
        majority = [node for node in nodes if node not in minority]
        await self._block(self._proxies.between(minority, majority), seconds)

    async def _cut_one_way(self, seconds: float, log: Log) -> None:
        node = self._any()
        if self._rng.random() < 0.5:
            log(f"node {node} cannot reach the others, but they can reach it")
            proxies = self._proxies.one_way([node], self._cluster.nodes)
        else:
            log(f"node {node} can reach the others, but they cannot reach it")
            proxies = self._proxies.one_way(self._cluster.nodes, [node])
        await self._block(proxies, seconds)

    async def _flap(self, seconds: float, log: Log) -> None:
        node = self._any()
        log(f"node {node} is partitioned repeatedly")
        proxies = self._proxies.between([node], self._cluster.nodes)
        for _ in range(max(1, round(seconds / (4 * _FLAP_S)))):
            await self._block(proxies, self._rng.uniform(_FLAP_S, 3 * _FLAP_S))
            await asyncio.sleep(self._rng.uniform(_FLAP_S, 3 * _FLAP_S))

    async def _block(self, proxies: Sequence[Proxy], seconds: float) -> None:
        """Blocks proxies for a time, then delivers the held data or drops the connections."""
        for proxy in proxies:
            proxy.block()
        await asyncio.sleep(seconds)
        is_lost = self._rng.random() < 0.5
        for proxy in proxies:
            if is_lost:
                proxy.disconnect()
            proxy.reset()

    async def _delay(self, seconds: float, log: Log) -> None:
        delay_s = self._rng.uniform(*_MAX_DELAY_S)
        log(f"messages between nodes are delayed by up to {delay_s * 1000:.0f} ms")
        for proxy in self._proxies.all:
            proxy.delay_s = self._rng.uniform(0, delay_s)
        await asyncio.sleep(seconds)
        self._cluster.heal()

    async def _slow_link(self, seconds: float, log: Log) -> None:
        node = self._any()
        bytes_per_s = self._rng.uniform(*_SLOW_LINK_BYTES_PER_S)
        log(f"node {node} has a bandwidth of {bytes_per_s / 1000:.0f} kB/s")
        proxies = self._proxies.between([node], self._cluster.nodes)
        for proxy in proxies:
            proxy.bytes_per_s = bytes_per_s
        await asyncio.sleep(seconds)
        self._cluster.heal()

    async def _slow_network(self, seconds: float, log: Log) -> None:
        bytes_per_s = self._rng.uniform(*_SLOW_NETWORK_BYTES_PER_S)
        log(f"all nodes have a bandwidth of {bytes_per_s / 1000:.0f} kB/s, with large writes")
        for proxy in self._proxies.all:
            proxy.bytes_per_s = bytes_per_s
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds), AsyncClerk(self._cluster.servers) as clerk:
                while True:
                    value = self._rng.randbytes(_LARGE_VALUE_BYTES)
                    with contextlib.suppress(ClerkError):  # another fault may be active
                        await clerk.put("large", value, timeout=seconds)
        self._cluster.heal()

    async def _disconnect(self, seconds: float, log: Log) -> None:
        log("connections between nodes break repeatedly")
        for _ in range(max(1, round(seconds / _FLAP_S))):
            for proxy in self._proxies.all:
                if self._rng.random() < 0.3:
                    proxy.disconnect()
            await asyncio.sleep(_FLAP_S)

    def _any(self) -> NodeId:
        return self._rng.choice(self._cluster.nodes)
