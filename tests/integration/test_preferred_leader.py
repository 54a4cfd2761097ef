"""A preferred member that is killed leads again, with the waits of production."""

import pytest
import redis
from tests.support.eventually import eventually
from tests.support.machines import Machines

pytestmark = [pytest.mark.processes, pytest.mark.soak]


def test_leadership_returns_after_a_crash(tmp_path):
    with Machines(tmp_path) as cluster:
        cluster.found(3)
        preferred = cluster.leader(cluster.running)
        cluster.member("prefer", preferred.node)
        preferred.kill()
        other = cluster.leader(cluster.running)
        with redis.Redis(port=other.port) as client:
            assert client.incr("n") == 1
            shown = cluster.quorate("status", f"--servers={other.client}").stdout
            assert f"Node {preferred.node} is preferred as the leader: node " in shown
            preferred.start()
            eventually(lambda: other.status().leader == preferred.node, "it leads", timeout_s=300)
            assert client.incr("n") == 2
        assert preferred.status().preference.attempts == (1,)
