"""A node without data asks the other members whether the cluster exists."""

import asyncio

import msgspec
import pytest
from tests.cli.fake_servers import fake_servers, in_quick_time, member, status
from tests.support.event_loops import stepped

from quorate.client.connection.access import Access
from quorate.raft.configuration import Member, NodeId
from quorate.server.config import StartError
from quorate.server.life.founding import Inquiry
from quorate.server.life.rejoining import ClusterExistsError


async def ask(**fields):
    async with fake_servers(1) as (other,):
        members = (Member(NodeId(1), "", "127.0.0.1:1"), Member(NodeId(2), "", other.address))
        answer = status(2, other.address, member(1, "127.0.0.1:1"))
        other.statuses = [msgspec.structs.replace(answer, **fields)]
        await Inquiry("c", NodeId(1), members).ask()


async def test_a_member_that_knows_another_directory():
    with pytest.raises(ClusterExistsError, match="cluster c exists already, as node 2 says"):
        await ask()


async def test_a_member_with_the_data_of_a_recovered_cluster():
    """Empty nodes began their cluster again beside the one that was recovered from it."""
    with pytest.raises(StartError, match="has the data of cluster recovered") as raised:
        await ask(cluster_id="recovered", last_index=7)
    assert not isinstance(raised.value, ClusterExistsError)  # --rejoin must not try to join


async def test_an_empty_member_of_another_cluster_forbids_nothing():
    await ask(cluster_id="other", last_index=0)


@stepped
@pytest.mark.parametrize("then", ["answers", "stays slow", "closes the connection"])
@pytest.mark.long
async def test_a_slow_login_is_retried(then):
    """A new node exited, and blamed its password, because a starting member was slow once."""
    async with fake_servers(1) as (other,):
        members = (Member(NodeId(1), "", "127.0.0.1:1"), Member(NodeId(2), "", other.address))
        other.statuses, other.reply = [status(2, other.address, last_index=0)], b""
        inquiry = Inquiry("c", NodeId(1), members, access=lambda: Access(password="secret"))
        asking = asyncio.ensure_future(in_quick_time(inquiry.ask_patiently()))
        while not (other.requests or asking.done()):  # noqa: ASYNC110 - time is stepped
            await asyncio.sleep(0)
        if then != "stays slow":
            other.reply = b"+OK\r\n"
        if then == "closes the connection":
            other.statuses = [None]
        await asking
    assert ("at the login" in inquiry.doubt) == (then != "answers")
