"""Each kind of take, with each ending: its job reaches exactly one client."""

import pytest
from tests.proxy.rig import Proxied, Rig
from tests.proxy.test_recovery import Mortal
from tests.proxy.test_undelivered import JOB, POP_SCHEDULED

from quorate.wire.resp_client import encode_command
from quorate.wire.resp_limits import MIB

pytestmark = pytest.mark.long

TEXT = JOB.decode()
GROUP = f"XGROUP CREATE s g 0 MKSTREAM; XADD s 1 f '{TEXT}'"
KINDS = {
    "pop": (f"RPUSH l '{TEXT}'", "LPOP l"),
    "blocking pop": (f"ZADD z 1 '{TEXT}'", "BZPOPMIN z 2"),
    "transaction": (f"RPUSH l '{TEXT}'", "MULTI; LPOP l; LPOP l; EXEC"),
    "watching transaction": (
        f"RPUSH l '{TEXT}'",
        "SELECT 1; WATCH k; SELECT 0; MULTI; LPOP l; EXEC",
    ),
    "pop beside writes": (f"RPUSH l '{TEXT}'", "SET k v; LPOP l; DEL k"),
    "move": (f"RPUSH l '{TEXT}'", "LMOVE l m LEFT LEFT"),
    "blocking move": (f"RPUSH l '{TEXT}'", "BLMOVE l m LEFT LEFT 2"),
    "script": (f"ZADD schedule 1 '{TEXT}'", "EVALSHA {sha} 1 schedule 1798761600.5"),
    "group read": (GROUP, "XREADGROUP GROUP g c NOACK STREAMS s >"),
    "blocking group read": (GROUP, "XREADGROUP GROUP g c BLOCK 2000 STREAMS s >"),
}
"""How to store a job, and how to take it."""


class Scene:
    def __init__(self, directory, kind):
        self.rig, self._directory = Rig(), directory
        self.proxy = Mortal(self.rig, directory, max_buffer_bytes=MIB // 2)
        store, take = KINDS[kind]
        (sha,) = self.proxy.call(f'SCRIPT LOAD "{POP_SCHEDULED}"')
        self.proxy.call(store)
        self.take = take.format(sha=sha.decode())
        self.client = Proxied(self.proxy)
        self.client.call("DEL nothing")

    def until_in_doubt(self):
        """The node has executed the take, and pauses before the proxy has its reply."""
        state = self.rig.leader.node.state
        applied = state.last_applied
        self.client.begin(self.take)
        self.rig.until(lambda: state.last_applied > applied, 0.000_01)
        self.rig.leader.pause(6_000_000)
        self.proxy.process.break_connections()

    def until_buffered(self):
        self.client.begin(self.take)
        self.rig.run(1)

    def replace_proxy(self):
        self.proxy.kill()
        self.proxy = Mortal(self.rig, self._directory)


def resets(scene):
    scene.rig.run(1)
    scene.client.leave()


def times_out(scene):
    scene.rig.run(5.5)
    scene.client.client.input_ended()
    scene.client.leave()


def exceeds_memory(scene):
    scene.client.write(encode_command("ECHO", bytes(MIB // 3)))
    scene.client.client.close_for_memory("its buffers are the largest")


def is_killed(scene):
    Proxied(scene.proxy).begin(f"CLIENT KILL ID {scene.client.client.id}")
    scene.rig.until(lambda: scene.client.is_closed)


def proxy_stops(scene):
    scene.proxy.proxy.stop()
    scene.rig.run(1)
    scene.proxy.proxy.give_up()
    scene.rig.run(0.5)
    scene.proxy.proxy.close()
    scene.replace_proxy()


ENDINGS = [resets, times_out, exceeds_memory, is_killed, proxy_stops, Scene.replace_proxy]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("moment", [Scene.until_in_doubt, Scene.until_buffered])
@pytest.mark.parametrize("ending", ENDINGS)
def test_job_that_no_client_has_got_goes_to_the_next(tmp_path, kind, moment, ending):
    scene = Scene(tmp_path / "journals", kind)
    moment(scene)
    ending(scene)
    scene.rig.run(12)
    assert str(scene.proxy.call(scene.take)).count(TEXT) == 1
    check_job_is_gone(scene)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("ending", ENDINGS)
def test_delivered_job_stays_with_its_client(tmp_path, kind, ending):
    scene = Scene(tmp_path / "journals", kind)
    scene.until_buffered()
    assert JOB in scene.client.take()
    ending(scene)
    scene.rig.run(3)
    check_job_is_gone(scene)


def check_job_is_gone(scene):
    assert TEXT not in str(scene.proxy.call(scene.take))
    assert [Rig.metric(scene.proxy, name) for name in ("open_takes", "lost_elements_total")] == [
        0,
        0,
    ]
    scene.proxy.kill()


def test_takes_that_run_after_a_waiting_client_has_left_are_returned_too():
    """They counted as declined, so entries that were read with `NOACK` were lost."""
    rig = Rig()
    client, other = rig.connect(), rig.connect()
    for _ in range(200):
        other.write(encode_command("RPUSH", "l", bytes(20_000)))
    other.replies(200)
    client.begin("; ".join(["LMOVE l m LEFT LEFT"] * 200))
    rig.run(1.5)
    assert other.call("LLEN l") != [0]
    client.leave()
    rig.run(2)
    assert other.call("LLEN l; LLEN m") == [200, 0]


def test_transaction_that_finds_nothing_is_answered_to_a_half_closed_client():
    rig = Rig()
    client = rig.connect()
    client.begin("MULTI; LPOP l; EXEC; PING")
    client.client.input_ended()
    assert client.replies(4)[2:] == [[None], b"PONG"]


def test_pops_of_a_transaction_return_in_their_order():
    rig = Rig()
    client = rig.connect()
    client.call("RPUSH l a b c d e")
    client.begin("MULTI; LPOP l; RPOP l; LPOP l 2; EXEC; LPOP l")
    rig.run(0.1)
    client.leave()
    rig.run(0.1)
    assert rig.connect().call("LRANGE l 0 -1") == [[b"a", b"b", b"c", b"d", b"e"]]


@pytest.mark.parametrize("other", ["INCR n", "LLEN l", "LMOVE l m LEFT LEFT", "PING"])
def test_transaction_that_does_more_than_pop_keeps_its_effect(other):
    rig = Rig()
    client = rig.connect()
    client.call("RPUSH l a")
    client.begin(f"MULTI; LPOP l; {other}; EXEC")
    rig.run(1)
    client.leave()
    rig.run(0.1)
    assert rig.connect().call("LLEN l") == [0]


def test_pop_of_a_transaction_that_cannot_be_put_back_counts_as_lost():
    rig = Rig()
    client = rig.connect()
    client.call("RPUSH l a")
    client.begin("MULTI; LPOP l; EXEC")
    rig.run(0.1)
    rig.connect().call("SET l text")
    client.leave()
    rig.run(0.1)
    assert rig.metric("lost_elements_total") == 1


def test_pop_of_a_cache_that_ignores_its_own_writes_is_recovered_too():
    rig = Rig()
    client = rig.connect()
    client.call("HELLO 3; CLIENT TRACKING on BCAST NOLOOP; RPUSH l a")
    state = rig.leader.node.state
    applied = state.last_applied
    client.begin("LPOP l")
    rig.until(lambda: state.last_applied > applied, 0.000_01)
    rig.links.break_connections()
    client.leave()
    rig.run(1)
    assert rig.connect().call("LLEN l") == [1]
