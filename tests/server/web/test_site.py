"""The paths of a real node without a password."""

import base64

import pytest
from tests.server.web.site import contend, encoded

from quorate.server.web.api_call import MAX_REPLY_BYTES
from quorate.server.web.keys import SHOWN_ELEMENT_BYTES, SHOWN_STRING_BYTES
from quorate.server.web.views import SHOWN_CONTENDERS, SHOWN_LOCKS, SHOWN_TEXT_BYTES

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture
def client(single):
    with single.redis(1) as client:
        client.flushall()
        client.delete("none", *client.keys())  # the locks
        yield client


def rows_of(port, key):
    rows, cursor = [], "0"
    while True:
        found = port.call("key", key=key, cursor=cursor).json()
        rows += [tuple(base64.b64decode(cell["data"]) for cell in row) for row in found["rows"]]
        if (cursor := found["cursor"]) == "0":
            return rows


def test_health_and_metrics(port):
    assert port.get("/livez").text == "alive"
    assert port.get("/readyz?verbose").text == "ready"
    assert port.request("OPTIONS", "/readyz").text == "ready"  # as HAProxy asks by default
    metrics = port.get("/metrics")
    assert metrics.headers["Content-Type"].startswith("text/plain; version=0.0.4")
    assert "\nquorate_connected_clients " in metrics.text


def test_only_known_paths_and_methods(port):
    page = port.get("/")
    assert "default-src 'none'" in page.headers["Content-Security-Policy"]
    assert port.get("/../site.py").status == 404
    assert port.get("/api/snapshot").status == 405
    assert port.request("POST", "/readyz").status == 405


@pytest.mark.parametrize("login", ["", "default:anything"])
def test_foreign_name_is_refused(port, login):
    port = port._replace(login=login)
    assert port.call("keys", headers={"Host": "site.example:9001"}).status == 421
    assert port.get("/metrics", Host="localhost.site.example").status == 421
    for host in ("localhost:9001", "[::1]:9001", "quorate-1", "a.svc.cluster.local"):
        assert port.get("/metrics", Host=host).status == 200
    assert port.get("/readyz", Host="site.example").status == 200


def test_call_of_another_site_is_refused(port, client):
    client.set("k", "v")
    for origin in ("http://site.example", "null", "http://127.0.0.1:1"):
        assert port.call("snapshot", headers={"Origin": origin}).status == 403
        assert port.call("delete", headers={"Origin": origin}, key=b"k").status == 403
    assert client.exists("k")
    assert port.call("snapshot", headers={"Content-Type": "text/plain"}).status == 415
    assert port.request("OPTIONS", "/api/snapshot").status == 405
    assert port.call("login", headers={"Origin": f"http://{port.address}"}).status == 200


def test_wrong_arguments(port):
    for name, arguments in (
        ("key", {}),
        ("key", {"key": "not Base64"}),
        ("keys", {"cursor": "-1"}),
        ("keys", {"database": 16}),
        ("edit", {"key": b"k", "value": b"v"}),
        ("expire", {"key": b"k", "ttl_s": 0}),
        ("transfer", {"node": 0}),
        ("add", {"address": "no port"}),
    ):
        assert port.call(name, **arguments).status == 400
    assert port.call("key", key=b"missing").status == 404
    assert "there is no member 9" in port.call("remove", node=9).text
    assert "was replaced meanwhile" in port.call("remove", node=1, data_id="earlier").text
    assert "page of another node" in port.call("remove", node=1).text
    assert "no voter" in port.call("transfer", node=9).text


def test_keys_are_grouped_and_patterns_are_text(port, client):
    client.mset(dict.fromkeys([b"a:1", b"a:b:1", b"a:b:2", b"a*[\\\xff", b"b"], 1))
    assert port.call("keys", prefix=b"a:").json() == {
        "keys": [encoded(b"a:1")],
        "groups": [[encoded(b"a:b:"), 2]],
        "cursor": "0",
        "may_create": True,
    }
    assert port.call("keys", prefix=b"a*[\\").json()["keys"] == [encoded(b"a*[\\\xff")]
    assert port.call("keys", contains=b":2").json()["keys"] == [encoded(b"a:b:2")]
    assert port.call("keys", database=1).json()["keys"] == []


def test_collections_come_in_parts(port, client):
    members = [b"%03d\xff" % number for number in range(250)]
    client.rpush("list", *members)
    client.sadd("set", *members)
    client.hset("hash", mapping=dict.fromkeys(members, "v"))
    client.zadd("zset", dict.fromkeys(members, 1.5))
    assert rows_of(port, b"list") == sorted(rows_of(port, b"set")) == [(m,) for m in members]
    assert sorted(rows_of(port, b"hash")) == [(member, b"v") for member in members]
    assert rows_of(port, b"zset") == [(member, b"1.5") for member in members]


def test_stream_comes_with_its_groups_and_the_newest_entry_first(port, client):
    with client.pipeline() as pipeline:
        for number in range(1, 151):
            pipeline.xadd("stream", {"n": number}, id=f"{number}-0")
        pipeline.xgroup_create("stream", "workers", 0)
        pipeline.xreadgroup("workers", "ann", {"stream": ">"}, count=2).execute()
    first = port.call("key", key=b"stream").json()
    rest = port.call("key", key=b"stream", cursor=first["cursor"]).json()
    ids = [row["id"] for row in first["rows"] + rest["rows"]]
    assert (ids, rest["cursor"]) == ([f"{number}-0" for number in range(150, 0, -1)], "0")
    (group,) = first["groups"]
    assert (group["pending"], group["lag"], group["consumers"][0]["pending"]) == (2, 148, 2)


def test_large_values_are_cut(port, client):
    longest_key = b"k" * 64 * 1024
    client.set(longest_key, bytes(1_000_000))
    assert rows_of(port, longest_key) == [(bytes(SHOWN_STRING_BYTES),)]
    client.rpush("list", *[bytes(MAX_REPLY_BYTES // 8)] * 9)
    assert rows_of(port, b"list") == [(bytes(SHOWN_ELEMENT_BYTES),)] * 9
    client.rpush("huge", bytes(MAX_REPLY_BYTES))
    assert "too large for the page" in port.call("key", key=b"huge").text


def test_new_string_replaces_no_key(port, client):
    every_byte = bytes(range(256))
    assert port.call("create", key=every_byte, value=every_byte, ttl_s=9000).status == 200
    assert port.call("create", key=every_byte, value=b"").status == 409
    assert client.get(every_byte) == every_byte
    assert client.ttl(every_byte) > 0
    assert port.call("create", key=every_byte, value=b"", database=1).status == 200


def test_edit_needs_the_value_that_was_seen_and_keeps_the_time_to_live(port, client):
    client.set("k", "newer", ex=9000)
    assert "has changed" in port.call("edit", key=b"k", seen=b"new", value=b"mine").text
    assert port.call("edit", key=b"gone", seen=b"", value=b"mine").status == 409
    assert client.mget("k", "gone") == [b"newer", None]
    assert port.call("edit", key=b"k", seen=b"newer", value=b"\xff").status == 200
    assert client.get("k") == b"\xff"
    assert client.ttl("k") > 0


def test_time_to_live_is_set_and_removed(port, client):
    client.sadd("k", "member")
    assert port.call("expire", key=b"k", ttl_s=9000).status == 200
    assert 0 < client.ttl("k") <= 9000
    for _ in range(2):
        assert port.call("expire", key=b"k", ttl_s=None).status == 200
    assert client.ttl("k") == -1
    for ttl_s in (None, 1):
        assert port.call("expire", key=b"gone", ttl_s=ttl_s).status == 404


def test_deletion_spares_a_key_that_has_changed(port, client):
    client.set("string", "newer")
    client.rpush("list", "")
    for key, seen in ((b"string", b"new"), (b"string", b""), (b"list", b""), (b"gone", b"")):
        assert "has changed" in port.call("delete", key=key, seen=seen).text
    assert port.call("delete", key=b"string", seen=b"newer").status == 200
    assert [port.call("delete", key=b"list").status for _ in range(2)] == [200, 404]
    assert client.dbsize() == 0


def text_of(excerpt):
    return base64.b64decode(excerpt["data"]).decode()


def test_a_lock_shows_its_first_holders_and_its_first_waiters_in_order(port, client):
    places = SHOWN_CONTENDERS + 1
    replies = [
        contend(client, "a:b", f"c:{number} {'v' * 300}", limit=places)
        for number in range(2 * places + 1)
    ]
    (lock,) = port.call("locks").json()["locks"]
    assert (text_of(lock["name"]), lock["limit"]) == ("a:b", places)
    assert (lock["holder_count"], lock["waiter_count"]) == (places, places + 1)
    assert len(lock["holders"]) == SHOWN_CONTENDERS
    for holder in lock["holders"]:
        assert holder["token"].encode() == replies[int(text_of(holder["id"])[2:])][1]
        assert (text_of(holder["value"]), holder["value"]["size"]) == ("v" * SHOWN_TEXT_BYTES, 300)
        assert 0 < holder["lease_ms"] <= 600_000
    waiters = [text_of(waiter["id"]) for waiter in lock["waiters"]]
    assert waiters == [f"c:{places + place}" for place in range(SHOWN_CONTENDERS)]


@pytest.mark.parametrize("count", [SHOWN_LOCKS + 1, pytest.param(10_000, marks=pytest.mark.soak)])
def test_of_many_locks_some_are_shown_and_any_is_found(port, client, count):
    with client.pipeline(transaction=False) as pipeline:
        for number in range(count):
            contend(pipeline, f"[{number}]", "c:1")
        pipeline.execute()
    some = port.call("locks").json()
    assert (some["count"], len(some["locks"]), some["is_cut"]) == (count, SHOWN_LOCKS, True)
    one = port.call("locks", contains=b"[7]").json()
    assert ([text_of(lock["name"]) for lock in one["locks"]], one["is_cut"]) == (["[7]"], False)


def test_locks_that_a_user_cannot_read_are_only_counted(port, client):
    for name in ("own", "own-broken", "secret"):
        contend(client, name, "c:1")
    client.set("quorate:lock:own-broken:queue", "no list")
    rules = ["+@read", "+eval_ro", "%R~quorate:locks", "%R~quorate:lock:own*"]
    client.execute_command("ACL", "SETUSER", "viewer", "on", ">word", *rules)
    client.acl_log_reset()
    found = port._replace(login="viewer:word").call("locks").json()
    assert ([text_of(lock["name"]) for lock in found["locks"]], found["unreadable"]) == (["own"], 2)
    assert client.acl_log() == []
    client.acl_deluser("viewer")
