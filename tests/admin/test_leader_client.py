"""How commands find a cluster and its leader, against fake servers."""

import asyncio
import contextlib

import pytest
from tests.cli.fake_servers import fake_servers, in_quick_time, member, status
from tests.support.event_loops import stepped
from tests.support.in_process import quorate

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.leader_client import LeaderClient
from quorate.admin.requests import AdminRequest, carry_out

EXPLAIN = ("explain",)
LIST = ("member", "list")
NEVER_DONE = AdminRequest(("REMOVE", 2), lambda _status: False)


def let_lead(servers, leader):
    """Makes all servers members of one cluster; the given one leads it from now on."""
    members = [member(node, server.address) for node, server in enumerate(servers, 1)]
    for node, server in enumerate(servers, 1):
        role, term = ("leader", node) if server is leader else ("follower", 1)
        server.statuses = [status(node, server.address, *members, role=role, term=term)]


async def test_a_dead_leader_is_replaced():
    """The client was given the old leader alone, and goes on with the members that it named."""
    async with fake_servers(2) as (one, two):
        let_lead([one, two], one)
        client = LeaderClient([one.address], timeout_s=20)
        assert (await client.status()).id == 1
        one.stop()
        let_lead([one, two], two)
        assert (await client.status()).id == 2


async def test_a_deposed_leader_is_replaced():
    async with fake_servers(2) as (one, two):
        let_lead([one, two], one)
        client = LeaderClient([one.address], timeout_s=20)
        await client.status()
        let_lead([one, two], two)
        assert (await client.status()).id == 2


@contextlib.asynccontextmanager
async def client_of_hanging_server(*, timeout_s):
    """A client of two servers, one of which leads and the other never answers."""
    async with fake_servers(2) as (leader, hanging):
        let_lead([leader, hanging], leader)
        hanging.statuses = []
        yield LeaderClient([leader.address, hanging.address], timeout_s=timeout_s)


@stepped
async def test_a_hanging_server_is_waited_for_once():
    async with client_of_hanging_server(timeout_s=20) as client:
        await in_quick_time(client.status())
        began = asyncio.get_running_loop().time()
        for _ in range(10):
            await in_quick_time(client.status())
        assert asyncio.get_running_loop().time() - began < 1


@stepped
async def test_a_hanging_server_leaves_time_for_the_request():
    async with client_of_hanging_server(timeout_s=1) as client:
        with pytest.raises(CommandFailure, match="`REMOVE 2` was not confirmed within 1 s") as it:
            await in_quick_time(carry_out(NEVER_DONE, client))
        assert it.value.status is ExitStatus.OUTCOME_UNKNOWN


@stepped
async def test_the_outcome_is_unknown_if_the_leader_falls_silent_at_the_request():
    """The command once said "no leader found", although the request might have been executed."""
    async with fake_servers(1) as (server,):
        let_lead([server], server)
        client = LeaderClient([server.address], timeout_s=2)

        def hang(_status):
            server.statuses, server.reply = [], b""

        with pytest.raises(CommandFailure, match="may still take effect") as it:
            await in_quick_time(carry_out(NEVER_DONE, client, hang))
        assert it.value.status is ExitStatus.OUTCOME_UNKNOWN


@stepped
@pytest.mark.parametrize(
    ("timeout_s", "message"), [(1, "nothing was changed"), (20, "no leader found")]
)
@pytest.mark.long
async def test_a_wait_blames_the_leader_only_if_it_had_time_to_answer(timeout_s, message):
    async with fake_servers(1) as (server,):
        let_lead([server], server)
        client = LeaderClient([server.address], timeout_s=timeout_s)
        await in_quick_time(client.status())
        server.statuses = []
        with pytest.raises(CommandFailure, match=message):
            await in_quick_time(client.status_after_pause("nothing was changed"))


@stepped
@pytest.mark.parametrize("hangs_at_the_request", [False, True])
async def test_the_timeout_is_kept(hangs_at_the_request):
    began = asyncio.get_running_loop().time()
    async with fake_servers(1) as (server,):
        if hangs_at_the_request:
            let_lead([server], server)
        client = LeaderClient([server.address], timeout_s=0.3)

        def hang(_status):
            server.statuses, server.reply = [], b""

        with pytest.raises(CommandFailure):
            await in_quick_time(carry_out(NEVER_DONE, client, hang))
    assert asyncio.get_running_loop().time() - began < 0.35


# --------------------------------------------------------------------- several clusters


async def output_of(command, *servers):
    given = ",".join(server.address for server in servers)
    ended = await asyncio.to_thread(quorate, *command, f"--servers={given}", "--timeout=2")
    return ended.stdout.decode() + ended.stderr.decode()


@pytest.mark.parametrize("command", [EXPLAIN, LIST])
@pytest.mark.parametrize("node", [1, 2])
async def test_servers_of_two_clusters_are_refused(command, node):
    async with fake_servers(2) as (one, other):
        let_lead([one], one)
        itself = member(node, other.address)
        other.statuses = [status(node, other.address, itself, role="leader", cluster_id="d")]
        assert await output_of(command, one, other) == (
            f"quorate: error: node 1 at {one.address} belongs to cluster c, node {node} at "
            f"{other.address} belongs to cluster d: give --servers of one cluster only\n"
        )


@pytest.mark.parametrize("command", [EXPLAIN, LIST])
async def test_a_foreign_node_at_a_members_address(command):
    """It says that it leads a later term, but of another cluster."""
    async with fake_servers(2) as (one, foreign):
        let_lead([one, foreign], one)
        itself = member(7, foreign.address)
        foreign.statuses = [
            status(7, foreign.address, itself, role="leader", cluster_id="d", term=9)
        ]
        output = await output_of(command, one)
        assert output.startswith(("node 1 leads term 1", "id "))
        assert "error" not in output
