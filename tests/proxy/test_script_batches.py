"""Many quick scripts share a request, without harm to slow scripts or to other clients."""

import pytest
from tests.proxy.rig import Rig

from quorate.client.core.engine.route import Profile
from quorate.client.core.pipelines.requests import (
    FEW_SCRIPTS,
    IN_SESSION,
    MANY_SCRIPTS,
    LinkRequest,
)
from quorate.client.core.pipelines.runs import BatchRoom
from quorate.verification.swarm.unequal_speeds import BusyCluster
from quorate.wire.resp_client import encode_command

pytestmark = pytest.mark.long

PATIENT = "ioredis 6.2.0"
SCRIPT = (
    "EVAL \"for i = 1, redis.call('GET', 'work') do redis.call('ZCARD', 'z') end "
    "return redis.call('INCR', 'n')\" 0"
)
TYPICAL, SLOW = 40, 1_800
"""Values of `work`. The first takes as many steps as a job queue's script."""
STEP_NS = 1_000
"""With this speed, the slow script takes about 0.1 s."""


@pytest.fixture
def rig():
    rig = Rig(cluster=BusyCluster(1, step_ns=1))
    rig.admin = rig.connect()
    rig.admin.call(f"MSET work {TYPICAL} n 0")
    return rig


def pipeline(count, script=SCRIPT):
    return "; ".join([script] * count)


def warmed_up(rig, library, script=SCRIPT):
    client = rig.connect(library)
    client.call(pipeline(150, script))
    return client


def requests_for(rig, client, count, script=SCRIPT):
    before = rig.sent
    client.call(pipeline(count, script))
    return rig.sent - before


def turn_slow(rig):
    rig.admin.call(f"MSET work {SLOW} n 0")
    rig.leader.set_speed(step_ns=STEP_NS)


@pytest.mark.parametrize(
    ("library", "scripts"),
    [
        (PATIENT, MANY_SCRIPTS),
        ("lettuce 6", MANY_SCRIPTS),
        ("redis-py 7.0.0", FEW_SCRIPTS),
        (None, FEW_SCRIPTS),
    ],
)
def test_only_a_client_that_may_wait_long_gets_long_runs(rig, library, scripts):
    assert requests_for(rig, warmed_up(rig, library), 64) == 64 // scripts


def test_only_full_runs_make_the_next_one_longer(rig):
    warmed_up(rig, None)
    client = rig.connect(PATIENT)
    for _ in range(4):
        client.call(pipeline(2))
    assert requests_for(rig, client, 2 * FEW_SCRIPTS) == 2


def test_a_client_with_a_timeout_survives_a_script_that_turns_slow(rig):
    client = warmed_up(rig, None)
    turn_slow(rig)
    assert client.call(pipeline(40)) == list(range(1, 41))
    assert client.waited_s > 3, "one run with all of them would have exceeded the timeout"


def test_runs_become_short_again_when_a_script_turns_slow(rig):
    client = warmed_up(rig, PATIENT)
    turn_slow(rig)
    assert client.call(pipeline(MANY_SCRIPTS)) == list(range(1, MANY_SCRIPTS + 1))
    client.begin(pipeline(MANY_SCRIPTS))
    assert len(client.replies(1)) == FEW_SCRIPTS


def test_long_batches_that_turn_slow_starve_nobody(rig):
    flooders = [warmed_up(rig, PATIENT) for _ in range(5)]
    for client in flooders:
        client.begin("INCR opens-sessions")
    for client in flooders:
        client.replies(1)
    turn_slow(rig)
    for client in flooders:
        client.begin(pipeline(MANY_SCRIPTS))
    for count in range(1, 6):
        assert rig.admin.call("INCR bystander") == [count]
        assert rig.admin.waited_s < 1.5
    replies = [reply for client in flooders for reply in client.replies(MANY_SCRIPTS)]
    assert sorted(replies) == list(range(1, 5 * MANY_SCRIPTS + 1))


@pytest.mark.parametrize(("limit", "fits"), [(FEW_SCRIPTS, False), (MANY_SCRIPTS, True)])
def test_a_write_with_a_timeout_joins_no_long_batch(limit, fits):
    room = BatchRoom(MANY_SCRIPTS)
    assert room.take_all([[b"EVALSHA", b"sha", b"0"]] * (FEW_SCRIPTS + 1))
    request = LinkRequest([[b"INCR", b"n"]], IN_SESSION, Profile())
    request.max_scripts = limit
    assert room.take_request(request) == fits


@pytest.mark.parametrize("is_known", [False, True])
def test_long_runs_that_turn_slow_leave_time_for_other_slow_scripts(rig, is_known):
    flooders = [warmed_up(rig, PATIENT) for _ in range(2)]
    turn_slow(rig)
    if is_known:
        rig.admin.call(SCRIPT)
    for client in flooders:
        client.begin(pipeline(MANY_SCRIPTS))
    rig.run(0.3)
    assert all(isinstance(reply, int) for reply in rig.admin.call(pipeline(4)))


def test_large_replies_make_runs_short(rig):
    take = "EVAL \"return redis.call('LPOP', 'jobs')\" 0"
    client, jobs = warmed_up(rig, PATIENT, take), [bytes([n]) * 2**20 for n in range(40)]
    for job in jobs:
        rig.admin.write(encode_command("RPUSH", "jobs", job))
        rig.admin.replies(1)
    assert client.call(pipeline(MANY_SCRIPTS, take)) == jobs[:MANY_SCRIPTS]
    client.begin(pipeline(FEW_SCRIPTS, take))
    assert len(client.replies(1)) < FEW_SCRIPTS


def test_runs_become_short_again_when_the_cluster_is_busy(rig):
    """The estimates stay the same, so the node neither splits nor returns these batches."""
    flooders = [warmed_up(rig, PATIENT) for _ in range(4)]
    rig.leader.set_speed(step_ns=3 * STEP_NS)
    for client in flooders:
        client.begin(pipeline(300))
    rig.run(4)
    for count in range(1, 4):
        assert rig.admin.call("INCR bystander") == [count]
        assert rig.admin.waited_s < 0.6, "a long run from each flooder takes over a second"


def test_a_small_buffer_keeps_runs_short():
    """The replies of a long run exceeded the buffer, so all its commands got `UNKNOWN`."""
    rig = Rig(max_buffer_bytes=16 * 2**20)
    take = "EVAL \"return redis.call('LPOP', 'jobs')\" 0"
    client, jobs = warmed_up(rig, PATIENT, take), [bytes([n]) * 2**20 for n in range(MANY_SCRIPTS)]
    producer = rig.connect()
    for job in jobs:
        producer.write(encode_command("RPUSH", "jobs", job))
        producer.replies(1)
    assert client.call(pipeline(MANY_SCRIPTS, take)) == jobs
