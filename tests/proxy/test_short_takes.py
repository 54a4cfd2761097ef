"""The reply to a short blocking take does not cross its client's timeout as an outage ends."""

import pytest
from tests.proxy.rig import Rig
from tests.proxy.test_libraries import GO_REDIS, POLL, REDIS_PY

pytestmark = pytest.mark.long


def take_in_outage(take, outage_s, library=REDIS_PY, before="DEL nothing", **settings):
    """Returns a client whose take finds an element when the outage ends, and the outage is over."""
    rig = Rig(**settings)
    client = rig.connect(library)
    client.call(f"HELLO 3; RPUSH l job; XGROUP CREATE s g 0 MKSTREAM; XADD s 1 f job; {before}")
    rig.leader.pause(round(outage_s * 1e6))
    client.begin(take)
    rig.run(outage_s + 0.15)
    return rig, client


@pytest.mark.parametrize(
    ("take", "library", "timeout_s"),
    [
        ("BRPOP l 1", REDIS_PY, 5),
        ("BLMPOP 2 1 l LEFT", REDIS_PY, 5),
        ("BLMOVE l m LEFT LEFT 1", REDIS_PY, 5),
        ("XREADGROUP GROUP g c BLOCK 1000 STREAMS s >", REDIS_PY, 5),
        ("BRPOP l 4.5", REDIS_PY, 5),
        ("BRPOP l 4", "valkey-py 6.1.1", 5),
        ("BRPOP l 1", "unknown 1.0", 3),
        ("BRPOP l 1", GO_REDIS, 11),
    ],
)
def test_element_goes_to_the_next_client_if_the_first_times_out(take, library, timeout_s):
    """`redis.asyncio` had cancelled its read, so the reply went to a socket that nobody read."""
    rig, client = take_in_outage(take, timeout_s - 0.17, library)
    rig.run(0.3)
    assert client.take() == b""
    client.leave()
    assert "job" in str(rig.connect(library).call(take))
    assert rig.metric("lost_elements_total") == 0


def test_client_that_waits_longer_gets_its_element():
    _, client = take_in_outage("BRPOP l 1", 5)
    assert client.replies(1) == [[b"l", b"job"]]
    assert client.waited_s < 3


@pytest.mark.parametrize(
    ("take", "outage_s", "options"),
    [
        ("BRPOP l 1", 4, {}),
        ("BRPOP l 1", 8, {}),
        ("BRPOP l 0", 5, {}),
        ("BRPOP l 30", 5, {}),
        ("BRPOP l 1", 3, {"library": None}),
        ("BRPOP l 1", 5, {"library": "ioredis 6.2.0"}),
        ("BRPOP l 1", 5, {"library": "redis-py 7.4.0"}),
        ("BRPOP l 1", 5, {"before": POLL}),
        ("XREAD BLOCK 1000 STREAMS s 0", 5, {}),
    ],
    ids=str,
)
def test_other_replies_are_sent_when_the_outage_ends(take, outage_s, options):
    _, client = take_in_outage(take, outage_s, **options)
    assert b"job" in client.take()


@pytest.mark.parametrize(
    ("library", "take", "outage_s"),
    [
        ("redis-client(sidekiq_v8.1.7) 0.31.0", "BRPOP queue:q 2", 3.5),
        ("redis-client(sidekiq_v8.1.7) 0.31.0", "BLPOP l 3", 3.5),
        ("redis-rb 6.0.0", "BRPOP queue:q 1", 1.5),
    ],
)
def test_reply_is_not_held_for_a_client_that_times_out_without_disconnecting(
    library, take, outage_s
):
    """Sidekiq's timeout passed meanwhile, so the job went to a connection that nobody read."""
    _, client = take_in_outage(take, outage_s, library, before="RPUSH queue:q job")
    assert b"job" in client.take()


@pytest.mark.parametrize("timeout", [0, 6, 30])
def test_healthy_take_is_never_delayed(timeout):
    rig = Rig()
    worker, producer = rig.connect(REDIS_PY), rig.connect()
    worker.begin(f"BRPOP l {timeout}")
    rig.run(4.9)
    producer.call("LPUSH l job")
    assert (worker.replies(1), worker.waited_s < 0.05) == ([[b"l", b"job"]], True)


def test_take_behind_a_write_keeps_its_early_error():
    rig = Rig()
    client = rig.connect(REDIS_PY)
    client.begin("INCR n; BRPOP l 1")
    rig.run(0.1)
    rig.crash()
    assert client.replies(2)[0] == 1
    assert client.waited_s < 5
