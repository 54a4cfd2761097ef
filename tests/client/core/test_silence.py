"""When a connection that awaits a reply has to be checked."""

from quorate.client.core.engine.orders import DriverOrders
from quorate.client.core.engine.silence import ReplyTimer, SilenceMonitor
from quorate.client.core.settings import ClerkSettings


def test_connection_is_not_checked_while_its_node_may_hold_a_blocking_command():
    """Each of a proxy's idle workers woke it once a second."""
    settings = ClerkSettings()
    timer = ReplyTimer("a:1", settings.rested_timeout_us, 0)
    timer.start(0, may_hedge=False)
    timer.expect_silence(30_000_000)
    assert SilenceMonitor(settings, DriverOrders()).next_check_at(timer) == 30_000_000
