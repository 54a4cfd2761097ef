"""The proxy answers with the bytes of a node."""

import random
import re

import pytest
from tests.proxy.rig import Direct, Rig, inline

SCRIPTS = {
    "types": "SET a 1; get a; GET b; INCRBYFLOAT a 0.1; HSET h f v; HGETALL h; SADD s x; "
    "SMEMBERS s; ZADD z inf m 1.5 n; ZRANGE z 0 -1 WITHSCORES; ZPOPMIN z; LPOP l 2; SPOP s 1",
    "errors": 'nonsense a; GET; SET a; SET a 1; LPUSH a b; "" x; PING a b; ECHO; TIME 1; CONFIG; '
    "CONFIG x; ACL x; HELLO 4; HELLO 3 x; AUTH x; AUTH a b; AUTH a b c; MEMORY x; RESET 1",
    "scripts": 'EVAL \'return {1,false,{err="LOADING x"},{ok="y"},{double=1.5}}\' 0; EVALSHA a 0; '
    "EVAL 'return {err=\"UNKNOWN x\"}' 0; EVAL_RO 'return 1' 0; SCRIPT EXISTS a; FUNCTION LIST; "
    "EVAL 'return {set={a=true}}' 0; EVAL 'return {double=0/0}' 0; SCRIPT KILL; SCRIPT HELP",
    "bytes": "EVAL 'return {err=string.char(233)}' 0; EVAL 'return {{ok=string.char(233)}}' 0",
    "map with an array as key": "EVAL 'return {map={[{1}]=2}}' 0; PING",
    "blocking": "BLPOP l 0.01; BLMOVE l m LEFT LEFT 0.01; BLPOP l x; BLPOP l -1; RPUSH l a b; "
    "BRPOP l 0; BRPOPLPUSH l m 0; BZPOPMIN m 0; XADD x 1 a b; XREAD BLOCK 5 STREAMS x $; "
    "XREAD BLOCK 0 STREAMS x 0; XREADGROUP GROUP g c BLOCK 1 STREAMS x >; BLMPOP 1 0 l LEFT",
    "last entry": "XREAD BLOCK 5 STREAMS x +; XADD x 1 a b; XADD x 2 a b; XREAD STREAMS x +; "
    "XREAD BLOCK 0 STREAMS y x $ +; MULTI; XADD x 3 a b; XREAD BLOCK 0 STREAMS x +; EXEC",
    "count of keys": "INFO keyspace; SET a 1; INFO keyspace",
    "transactions": "EXEC; DISCARD; MULTI; EXEC; MULTI; MULTI; WATCH a; set a x; INCR a; PING; "
    "BLPOP l 0; CLIENT SETNAME n; CLIENT GETNAME; UNWATCH; EXEC; MULTI; DEL a; DISCARD; GET a",
    "aborted": "MULTI; SET a 1; nonsense; SET b 1; EXEC; MULTI; GET; EXEC; MULTI; SUBSCRIBE c; "
    "EXEC; MULTI; SELECT 99; EXEC; MULTI; SET a 1; EXEC 1; EXEC; MULTI; RESET; EXEC; DBSIZE",
    "watch": "WATCH a; SET a 1; MULTI; GET a; EXEC; WATCH a b; MULTI; DEL a; EXEC; WATCH a; "
    "SET a 2; UNWATCH; MULTI; EXEC",
    "databases": "MULTI; SET a 0; SELECT 1; SET a 1; EXEC; GET a; WATCH a; SELECT 0; INCR a; "
    "MULTI; GET a; EXEC; WATCH a; INCR a; SELECT 2; MULTI; SELECT 1; EXEC; GET a; SELECT x; "
    "SELECT 99; SET a 1; PING; ECHO a; SELECT 1; GET a",
    "client": "CLIENT GETNAME; CLIENT SETNAME 'a b'; CLIENT SETNAME; CLIENT x; CLIENT SETINFO a b; "
    "CLIENT KILL a; CLIENT KILL ID 0; CLIENT KILL a b c; CLIENT KILL TYPE pubsub; CLIENT LIST x; "
    "CLIENT UNBLOCK x; CLIENT UNBLOCK 77; CLIENT LIST ID 77; CLIENT HELP; CLIENT REPLY x",
    "muted": "CLIENT REPLY SKIP; INCR a; INCR a; CLIENT REPLY OFF; INCR a; CLIENT REPLY SKIP; x; "
    "INCR a; CLIENT REPLY ON; GET a",
    "muted subscriber": "CLIENT REPLY OFF; SUBSCRIBE a; PING; UNSUBSCRIBE; CLIENT REPLY ON",
    "messages": "UNSUBSCRIBE; subscribe a b a; PSUBSCRIBE p*; PING; PING x; GET a; SUBSCRIBE; x; "
    "UNSUBSCRIBE; SSUBSCRIBE s; PUNSUBSCRIBE x p*; SUNSUBSCRIBE; GET a; SUBSCRIBE a; RESET; GET a",
    "tracking": "CLIENT GETREDIR; CLIENT CACHING YES; CLIENT TRACKING ON REDIRECT 77; "
    "CLIENT TRACKING ON NOLOOP; CLIENT TRACKINGINFO; SELECT 1; SET a 1; MULTI; GET a; EXEC; "
    "CLIENT TRACKING OFF; GET a",
    "permissions": "ACL SETUSER u on >p ~a +get +set; AUTH u p; SET a 1; SET b 1; DEL a; GET b; "
    "CLIENT LIST; CLIENT KILL ID 1; CLIENT UNBLOCK 1; MONITOR; SUBSCRIBE c; BLPOP a 0; ROLE; "
    "SELECT 1; INFO; AUTH u x; GET a; RESET; ACL WHOAMI",
    "no login": "AUTH default x; ACL SETUSER default >x; RESET; GET a; SET a 1; MULTI; CLIENT ID; "
    "SUBSCRIBE c; HELLO 3; HELLO 3 AUTH default y; HELLO 3 AUTH default x SETNAME n; GET a",
    "broken protocol": "SET a 1; *x; GET a",
}


@pytest.mark.long
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("name", SCRIPTS)
def test_replies_are_those_of_a_node(name, protocol):
    data = inline(f"HELLO {protocol}; {SCRIPTS[name]}; QUIT; PING")
    alone, rig = Rig(), Rig()
    direct, proxied = Direct(alone, data), rig.connect()
    proxied.write(data)
    alone.until(lambda: direct.is_closed)
    rig.until(lambda: proxied.is_closed)
    assert lines_without_id(proxied.take()) == lines_without_id(direct.received)
    assert rig.metric("buffer_bytes") == rig.metric("clients") == 0


def lines_without_id(data):
    return re.sub(rb"id\r\n:\d+", b"", data).split(b"\r\n")


def test_clients_list_unblock_and_kill_each_other():
    rig = Rig()
    admin, worker = rig.connect(), rig.connect()
    assert worker.call("CLIENT SETNAME w; CLIENT ID") == [b"OK", 2]
    worker.begin("BLPOP l 0; BLPOP l 0; BLPOP l 0")
    assert re.fullmatch(
        rb"id=2 .* name=w .* flags=b .* cmd=blpop .*\n", *admin.call("CLIENT LIST ID 2")
    )
    assert (
        admin.call("CLIENT UNBLOCK 2; CLIENT UNBLOCK 2 ERROR; CLIENT KILL TYPE normal") == [1] * 3
    )
    assert worker.replies(3) == [None, "UNBLOCKED"]


def test_client_is_killed_for_its_age():
    rig = Rig()
    admin, old = rig.connect(), rig.connect()
    rig.run(1.1)
    young = rig.connect()
    assert admin.call("CLIENT KILL MAXAGE 1; CLIENT LIST ID 2") == [1, b""]
    assert (old.is_closed, young.is_closed) == (True, False)


def test_invalidations_reach_a_cache_and_the_target_of_another():
    rig = Rig(3)
    target, old, new, writer = (rig.connect() for _ in range(4))
    assert old.call("CLIENT TRACKING ON REDIRECT 1; CLIENT GETREDIR; GET k") == [b"OK", 1, None]
    target.call("SUBSCRIBE __redis__:invalidate")
    new.call("HELLO 3; CLIENT TRACKING ON OPTIN; CLIENT CACHING YES")
    rig.run(1.5)
    new.call("MULTI; GET k; EXEC")
    writer.call("SET k v")
    assert target.replies(1) == [[b"message", b"__redis__:invalidate", [b"k"]]]
    assert new.replies(1) == [[b"invalidate", [b"k"]]]


@pytest.mark.parametrize("script", ["PUBLISH b m", "MULTI; PUBLISH b m; EXEC"])
def test_message_does_not_overtake_earlier_subscriptions(script):
    """Django Channels does not await the confirmation, and a first one needs a new link."""
    rig = Rig()
    subscriber, publisher = rig.connect(), rig.connect()
    publisher.call(script)
    subscriber.begin("SUBSCRIBE a")
    subscriber.begin("SUBSCRIBE b")
    publisher.begin(script)
    publisher.abort()
    assert subscriber.replies(3)[2] == [b"message", b"b", b"m"]
    assert subscriber.waited_s < 0.1


def test_pop_waits_while_another_client_subscribes():
    """Celery's workers were closed: a slice was taken for a command before it had any words."""
    rig = Rig()
    subscriber, worker = rig.connect(), rig.connect()
    worker.call("PING")
    subscriber.begin("SUBSCRIBE a")
    assert worker.call("BRPOP jobs 0.01") == [None]


def test_subscription_without_a_node_does_not_extend_the_timeout_of_a_message():
    rig = Rig(timeout_us=100_000)
    subscriber, publisher = rig.connect(), rig.connect()
    rig.crash()
    subscriber.begin("SUBSCRIBE a")
    assert publisher.call("PUBLISH a m") == ["UNKNOWN"]
    assert publisher.waited_s < 0.11


FEATURES = (
    *("SUBSCRIBE a", "PSUBSCRIBE *.pidbox", "UNSUBSCRIBE", "PUBLISH a m", "RESET", "SELECT 1"),
    *("BRPOP q 0.05", "BLMOVE q r LEFT LEFT 1", "XREAD BLOCK 20 STREAMS s +", "LPOP q"),
    *("HELLO 3; CLIENT TRACKING ON", "CLIENT TRACKING OFF", "GET k", "INCR k", "RPUSH q x"),
    *("WATCH k", "MULTI; INCR k; PUBLISH a m; EXEC", "CLIENT KILL TYPE pubsub", "INFO keyspace"),
)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_any_mix_of_features_leaves_nothing_behind(seed):
    rig, rng = Rig(3), random.Random(seed)
    clients = [rig.connect() for _ in range(6)]
    for step in range(300):
        at = rng.randrange(len(clients))
        if clients[at].is_closed or rng.random() < 0.15:
            clients[at].abort()
            clients[at] = rig.connect()
        clients[at].begin(rng.choice(FEATURES))
        rig.run(rng.choice([0, 0.001, 0.03]))
        if step == 150:
            rig.leader.kill(power=False)
    for client in clients:
        client.abort()
    rig.until(lambda: rig.metric("clients") == 0, 0.1)
    assert rig.metric("buffer_bytes") == 0
