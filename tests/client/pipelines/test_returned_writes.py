"""A node that keeps returning a link's slow write is overloaded, but it is not out of service."""

import pytest
from tests.client.pipelines.memory_driver import Driver, crash_all, repair, started
from tests.node.memory_cluster import SECOND

from quorate import NotExecutedError
from quorate.protocol.overload import OVERLOADED, SLOW_WRITE
from quorate.protocol.replies import ErrorReply


class ThrottledDriver(Driver):
    """Returns every batch, as a node does with slow writes while its leader is in debt."""

    def _send(self, number, commands):
        if commands[0][0] != b"QUORATE.BATCH":
            super()._send(number, commands)
            return
        for _ in commands:
            self.core.received(
                number, ErrorReply("WINDOW", f"{SLOW_WRITE} later"), self.cluster.now
            )


def test_returned_write_is_rejected_for_overload_at_its_deadline():
    cluster = started(size=1)
    driver = ThrottledDriver(cluster)
    ended = driver.start("INCR n", deadline=cluster.now + SECOND)
    driver.run_until(lambda: ended)
    assert isinstance(ended[0], NotExecutedError)
    assert OVERLOADED in str(ended[0])


def test_returned_write_ends_an_outage():
    cluster = started(size=1)
    driver = ThrottledDriver(cluster, timeout_s=8)
    notices = driver.known.outages.notices
    crash_all(cluster)
    with pytest.raises(NotExecutedError):
        driver.call("GET k")
    assert len(notices) == 1
    repair(cluster)
    driver.start("INCR n")
    driver.idle(2 * SECOND)
    assert notices[-1].startswith("a Quorate node serves again")
