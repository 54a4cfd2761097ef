"""When a request is sent, repeated and done, against statuses in memory."""

import pytest
from tests.cli.fake_servers import member, status

from quorate.admin.errors import CommandFailure
from quorate.admin.requests import Receipt, addition, carry_out, promotion, removal

LEARNER = member(2, "h:2", votes=False)
VOTER = member(2, "h:2")


def cluster(*others, committed=True):
    own = member(1, "h:1")
    return status(1, "h:1", own, *others, role="leader", configuration_is_committed=committed)


class Script:
    """A channel that shows statuses in turn, and has one receipt for all copies."""

    def __init__(self, *statuses, receipt=Receipt.ACCEPTED):
        self.statuses = list(statuses)
        self.sent = []
        self._receipt = receipt

    async def observe(self, _request, _earlier):
        return self.statuses.pop(0)

    async def send(self, request, _earlier, _seen):
        self.sent.append(request)
        return self._receipt

    async def pause_request(self, _request):
        pass


async def copies_of(request, *statuses, **options):
    """Returns the copies that are sent; the request has to be done with the last status."""
    script = Script(*statuses, **options)
    assert await carry_out(request, script) is statuses[-1]
    return script.sent


async def test_a_request_that_has_its_effect_already_is_not_sent():
    assert await copies_of(removal(VOTER), cluster()) == []


async def test_an_accepted_request_is_not_repeated_while_its_change_is_in_progress():
    request = removal(VOTER)
    assert await copies_of(request, cluster(VOTER), cluster(committed=False), cluster()) == [
        request
    ]


async def test_a_request_that_was_lost_with_its_leader_is_repeated():
    statuses = (cluster(VOTER), cluster(committed=False), cluster(VOTER), cluster())
    assert len(await copies_of(removal(VOTER), *statuses)) == 2


@pytest.mark.parametrize("receipt", [Receipt.DECLINED, Receipt.UNANSWERED])
async def test_a_request_is_repeated_until_it_is_accepted(receipt):
    statuses = (cluster(VOTER), cluster(VOTER, committed=False), cluster())
    assert len(await copies_of(removal(VOTER), *statuses, receipt=receipt)) == 2


async def test_a_request_is_not_repeated_for_a_later_member():
    """The answer to a removal was lost, and the node has rejoined before the next attempt."""
    rejoined = cluster(member(2, "h:2", votes=False, data_id="new"))
    assert await copies_of(removal(LEARNER, force=True), rejoined) == []
    with pytest.raises(CommandFailure, match="member 2 has another data directory"):
        await copies_of(promotion(cluster(LEARNER), 2), rejoined)


async def test_a_first_member_may_report_its_data_id_before_the_request_is_sent():
    unknown = member(2, "h:2", data_id="")
    (sent,) = await copies_of(removal(unknown), cluster(VOTER), cluster(VOTER), cluster())
    assert sent.member == VOTER


async def test_a_removal_is_not_repeated_for_a_member_that_may_be_a_later_one():
    """Without a data id, the member that was meant cannot be told from its replacement."""
    unknown = member(2, "h:2", data_id="")
    script = Script(cluster(unknown), cluster(VOTER))
    with pytest.raises(CommandFailure, match="member 2 has another data directory"):
        await carry_out(removal(unknown), script)
    assert len(script.sent) == 1


@pytest.mark.parametrize(
    ("options", "is_done"),
    [
        ({"learner": True}, True),
        ({"learner": False}, False),
        ({"learner": False, "waits_for_vote": False}, True),
    ],
)
def test_whether_an_addition_is_done_with_a_learner(options, is_done):
    request = addition(status(2, "h:2"), **options)
    assert request.is_done(cluster(LEARNER)) is is_done
    assert request.is_done(cluster(VOTER))
    assert not request.is_done(cluster(VOTER, committed=False))
