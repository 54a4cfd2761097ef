"""Steady nodes ignore silence, unless the test asks for real timeouts."""

import pytest
from tests.support.eventually import eventually
from tests.support.steady import real_timeouts

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_only_a_test_causes_elections(start_cluster):
    cluster = start_cluster(serve_options=["--command-timeout-s=2"])  # four election timeouts
    cluster.wait_until_caught_up()
    leader, followers = cluster.leader(), cluster.followers()
    term = cluster.status(leader).term
    for paused, asked in (([leader], followers[0]), (followers, leader)):
        with cluster.paused(*paused), cluster.connect(asked) as client:
            assert client.call("GET", "k").code == "UNAVAILABLE"
        cluster.wait_until_serving()
        assert [status.term for status in cluster.statuses().values()] == [term] * 3

    with real_timeouts(), cluster.paused(leader):
        eventually(lambda: cluster.leader() != leader, "another node leads")
