"""The warnings of `quorate.Redis` and of a Clerk's waiting calls, with nodes in virtual time."""

import pytest
from tests.client.pipelines.memory_driver import Driver, crash_all, repair, started

from quorate import NotExecutedError


def test_failover_is_silent_and_a_lost_majority_is_not():
    cluster = started()
    driver = Driver(cluster, timeout_s=8)
    notices = driver.known.outages.notices
    driver.call("SET k v")
    cluster.crash(cluster.leader)
    assert driver.call("GET k") == [b"v"]
    assert not notices
    cluster.crash(cluster.leader)
    with pytest.raises(NotExecutedError):
        driver.call("GET k")
    (warning,) = notices
    assert "no majority confirms requests" in warning
    crash_all(cluster)
    repair(cluster)
    driver.call("GET k")
    assert notices[-1].startswith("a Quorate node serves again")
