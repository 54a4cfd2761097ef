"""`quorate member add` and `rejoin` check a new node before they change anything."""

import asyncio

import pytest
from tests.cli.fake_servers import fake_servers, in_quick_time, member, status
from tests.support.event_loops import stepped
from tests.support.in_process import quorate
from tests.support.running import error_of

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.leader_client import LeaderClient
from quorate.admin.members import check_new_node, was_heard_between


@pytest.mark.parametrize("command", ["add", "rejoin"])
@pytest.mark.parametrize(
    ("address", "reason"),
    [
        ("0.0.0.0:1", "node 3: 0.0.0.0:1 stands for all addresses of a machine"),
        ("a..b:1", "node 3: bad server address 'a..b:1': no host has such a name"),
        ("h:2", "node 3 has the address h:2, which belongs to member 2: each node needs its own"),
    ],
)
async def test_unreachable_addresses_are_refused(command, address, reason):
    """`rejoin` has not removed the old member by then."""
    async with fake_servers(2) as (leader, new):
        lost = member(3, "h:3", is_in_touch=False, silent_ms=9999)
        members = (member(1, leader.address), member(2, "h:2"), lost)
        leader.statuses = [status(1, leader.address, *members, role="leader")]
        new.statuses = [
            status(
                3,
                new.address,
                peer_address=address,
                data_id="new",
                last_index=0,
                configuration_index=0,
            )
        ]
        ended = await asyncio.to_thread(
            quorate, "member", command, new.address, f"--servers={leader.address}"
        )
        assert (ended.returncode, ended.stdout) == (ExitStatus.NOT_EXECUTED, b"")
        assert error_of(ended).startswith(reason)
        assert leader.requests == []


@stepped
async def test_a_silent_new_node():
    """The error named the time of the last attempt, such as 0.0854346 s."""
    async with fake_servers(1) as (silent,):
        leader, waits = LeaderClient([silent.address], timeout_s=5), []
        with pytest.raises(CommandFailure) as failure:
            await in_quick_time(check_new_node(silent.address, leader, waits.append))
    assert failure.value.status == ExitStatus.FAILED
    assert str(failure.value) == (
        f"{silent.address} did not answer within 2 s: start the node there with `quorate serve "
        "--join`"
    )
    assert waits == [str(failure.value)]


def leader_status(silent_ms, *, term=1):
    """A leader that has not heard from node 2 for this time."""
    other = member(2, "127.0.0.1:2", silent_ms=silent_ms)
    return status(1, "127.0.0.1:1", other, role="leader", term=term)


@pytest.mark.parametrize(
    ("before", "now", "expected"),
    [
        (leader_status(600), leader_status(20), True),
        (leader_status(0), leader_status(0), True),  # otherwise it would have grown
        (leader_status(600), leader_status(700), False),
        (leader_status(600), leader_status(20, term=2), False),  # counted from the election on
        (None, leader_status(20), False),
        (leader_status(None), leader_status(20), False),
    ],
)
def test_was_heard_between(before, now, expected):
    assert was_heard_between(2, before, now) is expected
