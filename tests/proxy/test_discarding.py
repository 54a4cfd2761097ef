"""A long pipeline is neither stalled nor disconnected, because its client would resend it."""

import random

import pytest
from tests.proxy.rig import Rig, inline

from quorate.wire.resp_client import encode_command
from quorate.wire.resp_limits import MIB

LIMIT = MIB // 2
REDIS_PY = "redis-py 8.1.0"
PUSH = encode_command("RPUSH", "l", bytes(10_000))
TOO_MANY = 2 * LIMIT // len(PUSH)


def connect(library=REDIS_PY):
    rig = Rig(max_buffer_bytes=LIMIT)
    return rig, rig.connect(library)


def send(client, data, piece_bytes=30_000):
    """Sends without reading, and without leaving the cluster any time."""
    for begin in range(0, len(data), piece_bytes):
        if not client.is_read:
            client.rig.run(0)
        assert (client.is_read, client.is_closed) == (True, False)
        client.write(data[begin : begin + piece_bytes])
        assert client.rig.metric("buffer_bytes") <= LIMIT


@pytest.mark.parametrize(
    ("library", "count"), [(REDIS_PY, 45), ("unheard-of 1", 45), (None, 11), ("node-redis 6.4", 11)]
)
def test_pipeline_is_read_while_it_waits_for_the_cluster(library, count):
    _, client = connect(library)
    send(client, PUSH * count)
    assert client.replies(count) == list(range(1, count + 1))


@pytest.mark.long
@pytest.mark.parametrize("library", [None, "ioredis 5.6.1", "redis-py 7.4.0"])
def test_client_that_tolerates_backpressure_sends_any_amount_beside_one_that_is_rejected(library):
    rig, client = connect(library)
    client.call("HELLO 3")  # as `redis-cli -3 --pipe` does
    others = [rig.connect(REDIS_PY) for _ in range(4)]
    for number in range(TOO_MANY):
        rig.until(lambda: client.is_read)
        client.write(PUSH)
        if number == 20:
            for other in others:
                send(other, encode_command("SET", "k", bytes(10_000)) * 13)
    assert client.replies(TOO_MANY) == list(range(1, TOO_MANY + 1))
    assert "--max-buffer-bytes" in rig.host.warnings[0]


def test_rest_of_a_pipeline_beyond_the_limit_is_not_executed():
    rig, client = connect()
    send(client, PUSH * TOO_MANY)
    replies = client.replies(TOO_MANY - 1)  # a socket would take them too
    rig.run(0.5)
    assert client.take() == b""
    send(client, PUSH)
    assert replies + client.replies(2) == [1, 2] + ["NOTEXECUTED"] * (TOO_MANY - 1)
    assert client.call("RPUSH l next") == [3]
    assert rig.metric('errors_total{code="NOTEXECUTED"}') == TOO_MANY - 1


@pytest.mark.long
def test_unread_errors_take_no_memory():
    rig, client = connect()
    send(client, PUSH * TOO_MANY + b"INCR n\r\n" * 20_000)
    rig.run(15)
    assert rig.metric("buffer_bytes") < LIMIT // 4
    assert client.replies(TOO_MANY + 20_000)[TOO_MANY:] == ["NOTEXECUTED"] * 20_000


@pytest.mark.long
@pytest.mark.parametrize(
    ("before", "discarded", "after", "replies"),
    [
        ("MULTI; INCR n", "EXEC", "INCR n", [1]),
        ("MULTI; INCR n", "INCR n", "INCR n; EXEC", [b"QUEUED", "EXECABORT"]),
        ("PING", "MULTI; INCR n; EXEC", "INCR n", [1]),
        ("WATCH n", "INCR n", "MULTI; INCR n; EXEC", [b"OK", b"QUEUED", [1]]),
        ("WATCH n", "MULTI; EXEC", "INCR n", []),
        ("PING", "multi", "INCR n; EXEC", []),
        ("PING", "MULTI; EXEC now", "INCR n; EXEC", []),
        ("PING", "SELECT 1", "INCR n", []),
        ("PING", "AUTH other password", "INCR n", []),
        ("PING", "WATCH n", "MULTI; INCR n; EXEC", []),
    ],
)
def test_command_after_discarded_ones_runs_in_its_context_or_not_at_all(
    before, discarded, after, replies
):
    rig, client = connect()
    client.call(before)
    send(client, PUSH * TOO_MANY + inline(discarded))
    count = discarded.count(";") + 1
    assert client.replies(TOO_MANY + count)[TOO_MANY:] == ["NOTEXECUTED"] * count
    assert (client.call(after), client.is_closed) == (replies, not replies)
    assert rig.connect().call("EXISTS n") == [int(replies[-1:] in ([1], [[1]]))]


def test_single_command_beyond_the_limit_is_answered():
    _, client = connect()
    send(client, b"INCR n\r\n" + encode_command("SET", "k", bytes(3 * LIMIT)) + b"INCR n\r\n")
    assert client.replies(4) == [1, "NOTEXECUTED", "NOTEXECUTED"]


def test_client_that_gets_no_replies_is_slowed_down_since_errors_would_be_silent():
    rig, client = connect()
    client.begin("CLIENT REPLY OFF")
    rig.run(0.1)
    for _ in range(TOO_MANY):
        rig.until(lambda: client.is_read)
        client.write(PUSH)
    assert client.call("CLIENT REPLY ON; LLEN l") == [b"OK", TOO_MANY]


@pytest.mark.long
def test_client_that_never_pauses_is_served_again():
    rig, client = connect()
    send(client, PUSH * TOO_MANY)

    def is_served():
        client.begin("SET k v")
        return b"+OK" in client.take()

    assert rig.until(is_served, 0.03) < 11


def test_client_that_closes_its_side_inside_a_discarded_command_gets_all_errors():
    """The last error waits for the end of the pipeline, but this command will never be complete."""
    rig, client = connect()
    large = encode_command("RPUSH", "l", bytes(100_000))
    client.write(inline("PING") + large * 10 + large[:100])
    client.client.input_ended()
    assert client.replies(11) == [b"PONG"] + ["NOTEXECUTED"] * 10
    assert rig.connect().call("LLEN l") == [0]


@pytest.mark.parametrize("leaves", [False, True])
def test_proxy_stops_while_it_discards(leaves):
    rig, client = connect()
    send(client, PUSH * TOO_MANY)
    rig.proxy.stop()
    if leaves:
        client.leave()
    else:
        assert len(client.replies(TOO_MANY)) == TOO_MANY
    rig.until(lambda: rig.proxy.is_idle)
    assert rig.metric("buffer_bytes") == 0


@pytest.mark.long
@pytest.mark.parametrize("seed", range(12))
def test_replies_are_true_wherever_the_pipeline_is_cut(seed):
    rng, (rig, client) = random.Random(seed), connect()
    parts, database = [], 0
    for number in range(150):
        writes = [("SET", f"{number}.{n}", bytes(5000)) for n in range(rng.choice([1, 1, 2, 6]))]
        commands = writes if len(writes) == 1 else [("MULTI",), *writes, ("EXEC",)]
        if seed % 2 and rng.random() < 0.1:
            commands = [("SELECT", database := 1 - database), *commands]
        parts.append((commands, {(database, key.encode()) for _, key, _ in writes}))
    data = b"".join(encode_command(*each) for commands, _ in parts for each in commands)
    send(client, data[: (cut := rng.randrange(LIMIT // 2))])
    rig.run(rng.random() / 20)
    send(client, data[cut:], rng.randrange(5000, 100_000))
    replies = iter(client.replies(sum(len(commands) for commands, _ in parts)))
    acknowledged = set()
    for commands, keys in parts:
        if [next(replies) for _ in commands][-1] not in ("NOTEXECUTED", "EXECABORT"):
            acknowledged |= keys
    stored = rig.connect().call("KEYS *; SELECT 1; KEYS *")[::2]
    assert {(n, key) for n, keys in enumerate(stored) for key in keys} == acknowledged
    assert not parts[-1][1] & acknowledged


@pytest.mark.long
@pytest.mark.parametrize(
    ("data", "count"),
    [
        (b"MULTI\r\n" + PUSH * 22 + b"EXEC\r\n", 24),
        (encode_command("RPUSH", "l", bytes(220_000)), 1),
        (b"SETRANGE k 220000 x\r\nGET k\r\n", 2),
    ],
    ids=["transaction", "large write", "unread replies"],
)
def test_largest_client_is_not_closed_after_a_write_while_others_can_be_rejected(data, count):
    rig, client = connect()
    others = [rig.connect(REDIS_PY) for _ in range(2)]
    send(client, data)
    rig.run(0.1 if b"GET" in data else 0)
    for other in others:
        send(other, PUSH * 18)
    assert not isinstance(client.replies(count)[count - 1], str)
    assert "NOTEXECUTED" in [other.replies(18)[17] for other in others]


def test_stopping_proxy_rejects_a_backlog_while_there_is_time_to_read_the_errors():
    rig = Rig(max_buffer_bytes=LIMIT, timeout_us=0)
    client = rig.connect(REDIS_PY)
    rig.crash()
    send(client, PUSH * 12)
    rig.proxy.stop()
    rig.run(11)
    rig.restart()
    assert client.replies(12) == [1, 2] + ["NOTEXECUTED"] * 10


@pytest.mark.parametrize("is_too_large", [False, True])
def test_client_that_is_stuck_or_can_never_fit_is_closed_instead_of_others(is_too_large):
    rig, client = connect()
    other = rig.connect(REDIS_PY)
    other.call("SETRANGE small 150000 x")
    if not is_too_large:
        client.begin(f"SETRANGE k {LIMIT - 50_000} x; GET k")
        rig.run(11)
    other.begin("GET small")
    rig.run(0.1)
    client.begin(f"SETRANGE k {LIMIT} x; GET k")
    rig.run(0.1)
    assert (client.is_closed, other.is_closed) == (True, False)
