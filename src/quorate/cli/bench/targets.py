"""Finds the nodes that `quorate bench` connects to, and checks that they have room for its keys."""

import re
from collections.abc import Sequence
from typing import NamedTuple

from quorate.admin.errors import CommandFailure
from quorate.admin.leader_client import LeaderClient
from quorate.admin.survey import ask_each, statuses_in
from quorate.cli.bench.plan import Plan
from quorate.cli.common.formatting import format_bytes
from quorate.client.connection.access import Access
from quorate.client.connection.ask import ask
from quorate.protocol.levels import Since
from quorate.protocol.status import NodeStatus


class Targets(NamedTuple):
    """Where a load goes.

    Attributes:
        servers: the addresses that the load connects to.
        leader: the status of the leader.
    """

    servers: list[str]
    leader: NodeStatus


async def find_targets(servers: Sequence[str], access: Access, plan: Plan) -> Targets:
    """Returns all given servers if the load is spread, else the leader.

    Raises:
        CommandFailure: there is no leader, or it cannot be reached.
    """
    leader = await LeaderClient(servers, timeout_s=plan.timeout_s, access=access).status()
    if plan.spread:
        return Targets(list(servers), leader)
    # The given addresses come first: the one that the leader announces may not work from here.
    known = sorted(servers, key=lambda server: server != leader.client_address)
    for server in dict.fromkeys([*known, leader.client_address]):
        (status,) = statuses_in(await ask_each([server], timeout_s=plan.timeout_s, access=access))
        if status is not None and status.data_id == leader.data_id:
            return Targets([server], leader)
    raise CommandFailure(
        f"node {leader.id} leads, but does not answer at {leader.client_address}: add its address "
        "to --servers, or give --spread to use the given nodes"
    )


async def check_room(targets: Targets, access: Access, plan: Plan) -> None:
    """Raises `CommandFailure` if the keys cannot expire, or may cause `OOM` for other clients."""
    if 0 < targets.leader.level < Since.DATES:
        raise CommandFailure(
            "keys cannot expire at level 1, so those of the benchmark might stay for ever: raise "
            "the level of the cluster as `quorate status` says"
        )
    server = targets.servers[0]
    info = await ask(server, b"INFO", b"memory", timeout_s=plan.timeout_s, access=access)
    if not isinstance(info, bytes):
        raise CommandFailure(f"{server} does not tell its memory: {info}")
    sizes = {name: int(size) for name, size in re.findall(rb"(\w+):([0-9]{1,19})\r", info)}
    limit = sizes.get(b"maxmemory", 0)
    room = max(0, limit - sizes.get(b"used_memory_dataset", 0))
    if limit and 2 * plan.data_bytes > room:
        raise CommandFailure(
            f"the keys would take {format_bytes(plan.data_bytes)}, more than half of the "
            f"{format_bytes(room)} that maxmemory leaves: lower --keys or --value-bytes"
        )
