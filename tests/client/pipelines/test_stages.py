"""The stages through which a link's requests pass."""

import pytest
from tests.client.pipelines.memory_driver import Driver, crash_all, repair, started
from tests.node.memory_cluster import SECOND

from quorate.client.core.engine.interface import DriverCall
from quorate.client.core.pipelines.requests import FREELY, IN_SESSION, LinkRequest
from quorate.client.core.pipelines.stages import MOVES, LinkStage


def submit(driver, line):
    """Returns the request, and a list that gets its result."""
    request, ended = LinkRequest([line.encode().split()], IN_SESSION, driver.route.profile), []
    driver.submit(DriverCall(request, None, ended.append))
    return request, ended


def test_write_in_doubt_is_only_retried_or_ended():
    """Only errors that prove that a put-back has had no effect let it be queued again."""
    allowed = {LinkStage.IN_DOUBT, LinkStage.RESENT, LinkStage.ANSWERED, LinkStage.UNKNOWN}
    assert {*MOVES[LinkStage.IN_DOUBT], *MOVES[LinkStage.RESENT]} == {*allowed, LinkStage.POSTPONED}


def test_write_whose_node_dies_is_in_doubt_until_answered():
    cluster = started()
    driver = Driver(cluster)
    driver.lose_reply(lambda: crash_all(cluster))
    request, ended = submit(driver, "INCR n")
    assert request.stage == LinkStage.QUEUED
    driver.run_until(lambda: request.stage == LinkStage.IN_DOUBT)
    repair(cluster)
    driver.run_until(lambda: ended)
    assert (request.stage, ended) == (LinkStage.ANSWERED, [[1]])


def test_postponed_write_that_was_not_executed_stays_so():
    """The proxy may turn a put-back into an ordinary write, which was sent after it had failed."""
    driver = Driver(started())
    driver.call("SET filler " + "x" * 1000, "CONFIG SET maxmemory 1")
    request, ended = submit(driver, "SET k v")
    request.is_put_back = True
    driver.run_until(lambda: ended or request.stage == LinkStage.POSTPONED)
    request.is_put_back = False
    driver.core.time_out(request, driver.cluster.now)
    assert not request.may_be_executed
    driver.call("CONFIG SET maxmemory 0")
    driver.idle(SECOND)
    assert driver.call("GET k") == [None]


@pytest.mark.parametrize("stage", [LinkStage.QUEUED, LinkStage.SENT, LinkStage.ANSWERED])
def test_read_of_a_discarded_link_starts_again_on_another(stage):
    """After Ctrl-C inside a link, its driver passes the reads to a new one. An assertion failed."""
    cluster = started()
    discarded, driver = Driver(cluster), Driver(cluster, seed=1)
    driver.call("SET k v")
    request, ended = LinkRequest([[b"GET", b"k"]], FREELY, driver.route.profile), []
    discarded.submit(DriverCall(request, None, lambda _: None))
    discarded.run_until(lambda: request.stage == stage)
    driver.submit(DriverCall(request, None, ended.append))
    driver.run_until(lambda: ended)
    assert ended == [[b"v"]]
