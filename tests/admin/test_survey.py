"""A survey tells why a node gives no status."""

from tests.cli.fake_servers import fake_servers
from tests.support.eventually import HANG_S

from quorate.admin.survey import NoStatus, survey
from quorate.client.connection.access import ANONYMOUS


async def test_the_causes_are_told_apart():
    async with fake_servers(3) as (stopped, closing, foreign):
        stopped.stop()
        closing.statuses, foreign.statuses = [None], ["no status"]
        servers = [stopped.address, closing.address, foreign.address]
        seen = await survey(servers, timeout_s=HANG_S, access=ANONYMOUS)
    errors = [seen.errors[server] for server in servers]
    assert [each.is_silent for each in errors] == [True, True, False]
    assert [each.is_port_closed for each in errors] == [True, False, False]
    assert [NoStatus.from_relay(each.text) for each in errors] == errors
