"""`QUORATE.BATCH` and the commands around it."""

import pytest
from tests.node.memory_cluster import SECOND, Cluster

from quorate.node.admission.slow_writes import MAX_WRITES_PER_LANE
from quorate.replica import sessions
from quorate.wire.announcement import LEVELS, Levels


class Batcher:
    def __init__(self, cluster, login=None):
        self.cluster, self.client = cluster, cluster.followers[0].connect()
        if login:
            assert self.call(f"AUTH {login}") == b"OK"
        self.session = self.call("QUORATE.OPEN 7")

    def call(self, line):
        self.client.send(*line.split())
        self.cluster.run(SECOND // 10)
        (reply,) = self.client.take_replies()
        return shown(reply)

    def batch(self, seq, *lines, token=7):
        commands = " ".join(f"{len(line.split())} {line}" for line in lines)
        return self.call(f"QUORATE.BATCH {self.session} {token} {seq} {commands}")


def shown(reply):
    if isinstance(reply, list):
        return [shown(each) for each in reply]
    return str(reply).split()[0] if isinstance(reply, Exception) else reply


def test_repeated_batch_gets_the_same_replies(cluster):
    one = Batcher(cluster)
    lines = ["INCR n", "GET n", "INCR", "NONSENSE", "KEYS *", "QUIT", "LPUSH n x", "INCR n"]
    for server in cluster.up:
        one.client = server.connect()
        assert one.batch(1, *lines) == [8, 1, b"1", "ERR", "ERR", "ERR", "ERR", "WRONGTYPE", 2]


@pytest.mark.parametrize(
    ("levels", "refusal"), [(Levels(1, 7), "STALE"), (LEVELS, "SESSIONEXPIRED")]
)
def test_closed_session_executes_no_late_copy(levels, refusal):
    cluster = Cluster(3, levels=levels)
    cluster.run_until_led()
    cluster.run(SECOND)
    one = Batcher(cluster)
    assert one.call(f"QUORATE.CLOSE {one.session} 8") == b"OK"  # not its token
    assert one.batch(1, "INCR n") == [1, 1]
    for _ in range(2):
        assert one.call(f"QUORATE.CLOSE {one.session} 7") == b"OK"
    assert [one.batch(seq, "INCR n") for seq in (1, 2)] == [refusal] * 2
    assert one.call("GET n") == b"1"


def test_later_batch_fences_earlier_ones(cluster):
    one = Batcher(cluster)
    assert one.batch(3, "INCR n") == [1, 1]
    assert one.batch(1, "INCR n", "INCR n") == "STALE"


def test_batch_stops_at_large_replies(cluster):
    one = Batcher(cluster)
    assert one.batch(1, "SETRANGE k 2000000 x", "GET k", "INCR n")[0] == 2
    assert one.call("GET n") is None
    assert one.batch(3, "INCR n") == [1, 1]


@pytest.mark.long
def test_only_quick_scripts_share_an_entry(cluster):
    one = Batcher(cluster)
    lines = ["EVAL return(redis.call('INCR','n')) 0"] * 70
    assert one.batch(1, *lines) == [1, 1]  # its cost is not known yet
    values = [1]
    while len(values) < 200:
        count, *replies = one.batch(len(values) + 1, *lines)
        values += replies
    assert count == MAX_WRITES_PER_LANE
    assert values == list(range(1, len(values) + 1))


@pytest.mark.long
@pytest.mark.interpreted
@pytest.mark.parametrize(("levels", "again"), [(Levels(1, 7), [1, 9001]), (LEVELS, "EXECUTED")])
def test_dropped_reply_is_an_error_of_the_batch(levels, again, monkeypatch):
    cluster = Cluster(3, levels=levels)
    cluster.run_until_led()
    cluster.run(SECOND)
    monkeypatch.setattr(sessions, "MAX_REPLY_BYTES", 100)
    one = Batcher(cluster)
    assert one.batch(1, "SETRANGE k 9000 x", "GETDEL k")[0] == 2
    assert one.batch(1, "SETRANGE k 9000 x", "GETDEL k") == again
    assert one.batch(2, "GETDEL k") == "EXECUTED"


def test_session_needs_its_token_and_user(cluster):
    one = Batcher(cluster)
    assert one.batch(1, "INCR n", token=8) == "SESSIONEXPIRED"
    assert one.call(f"ONCE {one.session} 1 0 INCR n") == "SESSIONEXPIRED"
    one.call("ACL SETUSER app on >secret +@all ~*")
    one.call("AUTH app secret")
    assert one.batch(1, "INCR n") == "SESSIONEXPIRED"


def test_executed_command_is_never_answered_noperm(cluster):
    admin = Batcher(cluster)
    admin.call("ACL SETUSER app on >secret +incr +watch ~a")
    app = Batcher(cluster, "app secret")
    lines = ["INCR a", "INCR b", "GET a", "QUORATE.EXEC 0 2 INCR b"]
    assert app.batch(1, *lines) == [4, 1, "NOPERM", "NOPERM", "NOPERM"]
    assert app.call("QUORATE.WATCH a")[0][1] == 1
    assert app.call("QUORATE.WATCH b") == "NOPERM"
    admin.call("ACL SETUSER app -incr")
    assert app.batch(1, *lines) == "MISMATCH"


def test_malformed_batch_executes_nothing(cluster):
    one = Batcher(cluster)
    for rest in ("7 0 2 INCR n", "0 1 2 INCR n", "7 1 2 INCR n 1", "7 1 2 INCR n x y", "7 1 0 0"):
        assert one.call(f"QUORATE.BATCH {one.session} {rest}") == "ERR"
    assert one.batch(1, *["INCR n"] * 1025) == "ERR"
    assert one.batch(2**63 - 1, "INCR m", "INCR n") == [1, 1]
    assert one.call(f"QUORATE.OPEN {2**31}") == "ERR"
    assert one.call("GET n") is None


def test_level_5_has_no_batches():
    cluster = Cluster(levels=Levels(1, 5))
    cluster.run_until_led()
    assert Batcher(cluster).session == "ERR"
