"""`quorate.Redis` and `quorate.asyncio.Redis` with real nodes: what only they have."""

import asyncio
import contextlib
import inspect
import itertools
import os
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis.connection import _RESP2Parser
from tests.integration.lossy_proxy import losing_reply
from tests.proxy.libraries.cuttable_link import CuttableLink
from tests.support.event_loops import on_both_loops
from tests.support.eventually import HANG_S, eventually
from tests.support.steady import real_timeouts

import quorate
import quorate.redis
from quorate.client.redis_py.pools import cluster_of
from quorate.protocol.late_replies import PROMPT_US

pytestmark = [pytest.mark.processes, pytest.mark.lowest_versions]


async def done(result):
    """Lets one test drive both classes."""
    return await result if inspect.isawaitable(result) else result


@pytest.fixture(params=[quorate.Redis, quorate.asyncio.Redis], ids=["blocking", "asyncio"])
async def make(request):
    clients = []

    def make(url=None, **options):
        options.setdefault("retry_timeout", HANG_S)
        clients.append(request.param.from_url(url, **options) if url else request.param(**options))
        return clients[-1]

    yield make
    for client in clients:
        await done(getattr(client, "aclose", client.close)())


@pytest.fixture
def cluster(one_node):
    return one_node


@pytest.fixture
def url(cluster):
    return f"redis://{','.join(cluster.servers)}"


def mixed(pipe):
    pipe.flushdb().set("s", "é").get("s").incr("s").hset("h", "f", 1.5).hgetall("h").ping()
    pipe.sadd("set", "a").smembers("set").zadd("z", {"m": 1.5}).zscore("z", "m").mget([])
    pipe.zpopmin("z").client_getname().rpush("l", memoryview(b"x")).lpop("l", 2).lpop("l", 2)
    return pipe.type("h").incrbyfloat("f", 0.5).execute(raise_on_error=False)


@pytest.mark.parametrize("protocol", [2, 3])
async def test_replies_are_those_of_redis_py(cluster, url, make, protocol):
    for decodes, transaction in itertools.product([False, True], repeat=2):
        options = {"protocol": protocol, "decode_responses": decodes, "client_name": "me"}
        with redis.Redis(*cluster.address(1), db=2, **options) as plain:
            expected = mixed(plain.pipeline(transaction))
            plain.flushdb()
            ours = await done(mixed(make(f"{url}/2", **options).pipeline(transaction)))
            assert repr(ours) == repr(expected)
            assert plain.exists("h")


async def test_wrong_commands(url, make, key):
    client = make(url, single_connection_client=True)
    with pytest.raises(redis.DataError):
        await done(client.set(key, None))
    for transaction, value in ((True, None), (False, b"2")):
        pipe = client.pipeline(transaction).incr(key).execute_command("NONSENSE").incr(key)
        with pytest.raises(redis.ResponseError, match="NONSENSE"):
            await done(pipe.execute())
        assert await done(client.get(key)) == value


async def test_lost_reply_is_no_watch_error(cluster, make, key):
    with losing_reply(cluster.address(1), b"INCRBY") as port:
        client = make(host="127.0.0.1", port=port)
        pipe = client.pipeline()
        await done(pipe.watch(key))
        pipe.multi()
        assert await done(pipe.incr(key).execute()) == [1]
        await done(pipe.watch(key))
        assert await done(client.incr(key)) == 2
        pipe.multi()
        with pytest.raises(redis.WatchError):
            await done(pipe.incr(key).execute())


async def test_scripts(cluster, make, key):
    with losing_reply(cluster.address(1), b"lose this") as port:
        client = make(host="127.0.0.1", port=port)
        script = client.register_script(f"return redis.call('INCR', KEYS[1]) -- {key}")
        assert await done(script([key])) == 1
        assert await done(script([key], ["lose this"])) == 2
        pipe = client.pipeline(transaction=False)
        for _ in range(20):
            await done(script([key], client=pipe))
        assert await done(pipe.execute()) == list(range(3, 23))
        failing = "redis.call('INCR', KEYS[1]) return {err = ARGV[1] .. ' it is ours'}"
        for code in ("SESSIONEXPIRED", "NOTEXECUTED", "NOAUTH"):
            with pytest.raises(redis.RedisError, match="it is ours"):
                await done(client.eval(failing, 1, key, code))
        assert await done(client.get(key)) == b"25"


@pytest.mark.parametrize("lost", [b"NX", b"EVALSHA"])
async def test_lock(cluster, url, make, key, lost):
    with losing_reply(cluster.address(1), lost) as port:
        for client in (make(url), make(host="127.0.0.1", port=port)):  # the first loads the script
            lock = client.lock(key, timeout=HANG_S, blocking=False)
            assert await done(lock.acquire())
            await done(lock.release())


async def test_late_set_is_an_unknown_outcome_that_spares_its_pipeline(cluster, make, key):
    with losing_reply(cluster.address(1), b"PXAT", lambda: time.sleep(2 * PROMPT_US / 1e6)) as port:
        pipe = make(host="127.0.0.1", port=port).pipeline(transaction=False)
        pipe.set(key, 1, nx=True, pxat=1).incr(f"{key}:n")
        late, count = await done(pipe.execute(raise_on_error=False))
    assert isinstance(late, quorate.OutcomeUnknownError)
    assert isinstance(late, redis.ConnectionError)
    assert count == 1


@pytest.mark.long
async def test_unknown_outcome_is_no_watch_error(start_cluster, make, key):
    cluster = await asyncio.to_thread(start_cluster, nodes=1)
    with losing_reply(cluster.address(1), b"INCRBY", lambda: cluster.kill(1)) as port:
        pipe = make(
            host="127.0.0.1", port=port, retry_timeout=0.1, socket_timeout=HANG_S
        ).pipeline()
        await done(pipe.watch(key))
        pipe.multi()
        with pytest.raises(quorate.OutcomeUnknownError) as raised:
            await done(pipe.incr(key).execute())
        assert isinstance(raised.value, redis.ConnectionError)


@pytest.mark.long
async def test_long_pipeline_outlives_the_only_given_node(healed_cluster, make, key):
    cluster, members = healed_cluster, [*map(healed_cluster.address, healed_cluster.nodes)]
    with losing_reply(members[0], b"middle", lambda: cluster.kill(1), members=members) as port:
        pipe = make(host="127.0.0.1", port=port).pipeline(transaction=False)
        for n in range(600):
            pipe.incr(key).get(key).delete("middle" if n == 300 else "other")
        expected = [reply for n in range(1, 601) for reply in (n, b"%d" % n, 0)]
        assert await done(pipe.execute()) == expected
        assert await done(make(host="127.0.0.1", port=port).incr(key)) == 601


@pytest.mark.long
async def test_restricted_user_finds_the_leader(healed_cluster, make):
    cluster = healed_cluster
    leader = await asyncio.to_thread(cluster.leader)
    follower = leader % 3 + 1
    with cluster.redis(follower) as admin:
        admin.execute_command("ACL SETUSER narrow on >p +info")
        admin.get("applied")
    client = make(f"redis://narrow:p@127.0.0.1:{cluster.port(follower)}")
    while (await done(client.info()))["client_address"] != f"127.0.0.1:{cluster.port(leader)}":
        pass  # on a busy machine, the follower serves first


@pytest.mark.long
async def test_frozen_node_is_left(healed_cluster, make, key):
    cluster = healed_cluster
    client = make(host=",".join(cluster.servers), socket_timeout=1)
    address = (await done(client.info()))["client_address"]
    await done(client.incr(key))
    with real_timeouts(), cluster.paused(cluster.nodes[cluster.servers.index(address)]):
        assert await done(client.incr(key)) == 2
    assert await done(client.incr(key)) == 3


@pytest.mark.long
async def test_large_values_and_replies(url, make, key):
    client, value = make(url), os.urandom(3_000_000)
    pipe = client.pipeline(transaction=False).set(key, value)
    for _ in range(4):
        pipe.append(key, "x").get(key)
    replies = await done(pipe.getdel(key).execute())
    assert replies[2::2] == [value + b"x" * n for n in range(1, 5)]
    with pytest.raises(redis.ResponseError, match="exceeds"):
        await done(client.set(key, bytes(17 * 2**20)))
    assert await done(client.incr(key)) == 1


async def test_new_login_replaces_one_that_is_refused(url, make):
    """Each link began with the old password, so the new one never reached a node."""
    admin, client = make(url), make(url)
    for password in ("old", "new"):
        await done(admin.execute_command(f"ACL SETUSER changing on +acl resetpass >{password}"))
        assert await done(client.auth(password, "changing"))
        await done(client.connection_pool.disconnect())
    assert await done(client.acl_whoami()) in ("changing", b"changing")
    await done(admin.acl_deluser("changing"))


async def test_clients_share_sessions(cluster, make, key):
    options = {"host": f"localhost:{cluster.port(1)}"}  # no other test uses this name
    for n in range(1, 21):
        assert await done(make(**options).incr(key)) == n
    (session,) = cluster_of(options).idle_sessions(b"default")
    assert session.next_seq > 2


@on_both_loops
async def test_cancelled_call_leaves_no_reply_behind(cluster, key):
    executed, cancelled = threading.Event(), threading.Event()
    with losing_reply(
        cluster.address(1), b"INCRBY", lambda: executed.set() or cancelled.wait()
    ) as port:
        async with quorate.asyncio.Redis(
            host="127.0.0.1", port=port, socket_timeout=HANG_S
        ) as client:
            task = asyncio.ensure_future(client.incr(key))
            await asyncio.to_thread(executed.wait)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            cancelled.set()
            replies = await asyncio.gather(*(client.incr(key) for _ in range(10)))
            assert sorted(replies) == list(range(2, 12))


class Interrupting(bytes):
    """The name of a command at which a signal arrives, such as the timeout of a job."""

    def upper(self):
        raise InterruptedError


async def test_interrupted_transaction_is_discarded(url, make, key):
    """The connection stayed inside MULTI: all later writes were answered QUEUED, and lost."""
    client = make(url, single_connection_client=True)
    await done(client.ping())
    commands = [[b"MULTI"], [b"INCR", key.encode()], [Interrupting(b"EXEC")]]
    with pytest.raises(InterruptedError):
        await done(client.connection.send_packed_command(commands))
    assert await done(client.incr(key)) == 1


async def test_disconnect_drops_transaction_and_unread_replies(url, make, key):
    client = make(url, single_connection_client=True)
    await done(client.ping())
    await done(client.connection.send_command("MULTI"))
    await done(client.connection.disconnect())
    assert await done(client.incr(key)) == 1


FORKS = """
import ctypes, os, sys, quorate
url, key = sys.argv[1:]
clients = [quorate.Redis.from_url(url, single_connection_client=one) for one in (False, True)]
for client in clients:
    client.incr(key)
child = {fork}()
for client in clients * 10:
    client.incr(key)
if child:
    os.wait()
    print(int(client.get(key)))
"""


def python(program, *arguments):
    command = [sys.executable, "-c", program, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=HANG_S)


@pytest.mark.parametrize("fork", ["os.fork", "ctypes.PyDLL(None).fork"])
def test_fork(url, key, fork):
    """After a fork in C, both processes wrote in one session: equal writes were executed once."""
    result = python(FORKS.format(fork=fork), url, key)
    assert (result.stdout, result.stderr) == ("42\n", "")


def test_login_keeps_a_database_that_the_new_user_may_not_select(url, key):
    """The shared link logged in first, and was refused when it selected the database."""
    with quorate.Redis.from_url(f"{url}/9", single_connection_client=True) as client:
        client.execute_command("ACL", "SETUSER", "no-select", "on", ">p", "~*", "+get", "+set")
        client.set(key, "in 9")
        client.auth("p", "no-select")
        assert client.get(key) == b"in 9"


@pytest.mark.parametrize(
    "commands",
    [
        "SELECT 3; INCR {}",
        "SELECT 99; MULTI; INCR {}; EXEC",
        "WATCH {0}; MULTI; INCR {0}; EXEC",
    ],
)
async def test_rejected_command_fails_those_that_rely_on_it_but_not_the_pool(
    url, make, key, commands
):
    await done(make(url).execute_command("ACL SETUSER few on >p ~* +@read +@write"))
    client = make(url, username="few", password="p", max_connections=1)
    pipe = client.pipeline(transaction=False)
    for command in commands.split("; "):
        pipe.pipeline_execute_command(*(word.format(key) for word in command.split()))
    assert isinstance((await done(pipe.execute(raise_on_error=False)))[-1], redis.ResponseError)
    assert await done(client.pipeline().incr(key).execute()) == [1]
    assert await done(client.blpop([f"{key}:list"], 0.01)) is None


async def test_rejected_select_lasts_while_the_application_holds_the_connection(url, make, key):
    """Both writes went to the previous database."""
    client = make(url, single_connection_client=True)
    with pytest.raises(redis.ResponseError, match="out of range"):
        await done(client.select(99))
    with pytest.raises(redis.ResponseError, match="no database is selected"):
        await done(client.incr(key))

    client = make(url, max_connections=1)
    pipe = client.pipeline()
    await done(pipe.watch(key))
    with pytest.raises(redis.ResponseError, match="SELECT after WATCH"):
        await done(pipe.select(3))
    pipe.multi()
    with pytest.raises(redis.ResponseError, match="no database is selected"):
        await done(pipe.incr(key).execute())
    assert await done(client.incr(key)) == 1


def test_node_does_not_blame_a_denied_watch_on_a_timeout(url, key):
    with redis.Redis.from_url(url) as admin:
        admin.execute_command("ACL SETUSER blind on >p ~* +@all -watch")
    with redis.Redis.from_url(url, username="blind", password="p") as client:
        pipe = client.pipeline()
        with pytest.raises(redis.exceptions.NoPermissionError):
            pipe.watch(key)
        with pytest.raises(redis.exceptions.ExecAbortError, match="WATCH has failed"):
            pipe.incr(key).execute()


async def test_denied_watch_fails_only_its_own_transaction(url, make, key):
    await done(make(url).execute_command("ACL SETUSER few on >p ~* +@read +@write"))
    client = make(url, username="few", password="p", max_connections=1)
    pipe = client.pipeline()
    with pytest.raises(redis.exceptions.NoPermissionError):
        await done(pipe.watch(key))
    with pytest.raises(redis.exceptions.ExecAbortError):
        await done(pipe.incr(key).execute())
    with pytest.raises(redis.exceptions.NoPermissionError):
        await done(pipe.watch(key))
    await done(pipe.reset())
    assert await done(client.pipeline().incr(key).execute()) == [1]


def test_error_of_a_script_is_no_failure_of_the_link(url, key):
    """With this parser, the batch was sent again until its outcome was reported as unknown."""
    with quorate.Redis.from_url(url, parser_class=_RESP2Parser, protocol=2) as client:
        with pytest.raises(redis.BusyLoadingError):
            client.eval("redis.call('INCR', KEYS[1]) return {err = 'LOADING it'}", 1, key)
        assert client.incr(key) == 2


@pytest.mark.parametrize(
    ("ours", "theirs"), [(quorate.redis, redis), (quorate.redis.asyncio, redis.asyncio)]
)
async def test_module_takes_the_place_of_redis_py(url, key, ours, theirs):
    client = ours.from_url(url)
    assert await done(client.incr(key)) == 1
    await done(getattr(client, "aclose", client.close)())
    assert type(client) is ours.Redis is ours.StrictRedis is not theirs.Redis
    assert ours.WatchError is theirs.WatchError
    assert issubclass(ours.ConnectionPool, theirs.ConnectionPool)
    with pytest.raises(AttributeError, match="may execute a write twice"):
        _ = ours.Sentinel
    assert not hasattr(ours, "__path__")  # it would import the modules of redis-py a second time


def test_without_redis_py():
    result = python(
        "import sys; sys.modules['redis'] = None; from quorate import *; print(1); from quorate "
        "import Redis"
    )
    assert result.stdout == "1\n"
    assert "pip install 'quorate[redis]'" in result.stderr


async def test_reset_returns_to_the_login_of_the_options(url, make):
    await done(make(url).execute_command("ACL SETUSER resetting on >secret +acl +@connection"))
    client = make(url, username="resetting", password="secret", decode_responses=True)
    await done(client.auth("any", "default"))
    await done(client.reset())
    assert await done(client.acl_whoami()) == "resetting"


def test_threads_share_a_given_pool(cluster, key):
    pool = redis.BlockingConnectionPool.from_url(f"redis://{cluster.servers[0]}", max_connections=3)
    with ThreadPoolExecutor(6) as threads:
        replies = threads.map(lambda _: quorate.Redis(connection_pool=pool).incr(key), range(60))
        assert sorted(replies) == list(range(1, 61))
    pool.disconnect()
    with cluster.redis(1) as plain:
        plain.ping()
        with pytest.raises(ValueError, match="plain connections"):
            quorate.Redis(connection_pool=plain.connection_pool)


async def test_bad_options_and_no_server(make):
    for options, text in (
        ({"host": "a:b"}, "not a port"),
        ({"retry_timeout": 0}, "above 0"),
        ({"unix_socket_path": "socket"}, "Unix"),
    ):
        with pytest.raises(ValueError, match=text):
            make(**options)
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        client = make(f"redis://127.0.0.1:{deaf.getsockname()[1]}?retry_timeout=0.05")
        with pytest.raises(redis.ConnectionError, match=r"not executed .* 0\.05 s"):
            await done(client.incr("n"))


def test_no_host_is_this_machine():
    """Programs write `host=os.getenv("REDIS_HOST")`, and redis-py accepts None."""
    assert cluster_of({"host": None, "port": 7400}).given == ("localhost:7400",)


# --------------------------------------------------------------------- pools, waits and messages


@pytest.mark.parametrize("kind", ["ConnectionPool", "BlockingConnectionPool"])
@pytest.mark.parametrize(
    ("ours", "theirs"), [(quorate.redis, redis), (quorate.redis.asyncio, redis.asyncio)]
)
async def test_pool_makes_a_plain_client_write_once(cluster, key, ours, theirs, kind):
    with socket.socket() as deaf, losing_reply(cluster.address(1), b"INCRBY") as port:
        deaf.bind(("127.0.0.1", 0))
        hosts = f"127.0.0.1:{deaf.getsockname()[1]},127.0.0.1:{port}"
        pool = getattr(ours, kind).from_url(f"redis://{hosts}/0")
        client = theirs.Redis(connection_pool=pool)
        assert [await done(client.incr(key)) for _ in range(2)] == [1, 2]
        await done(pool.disconnect())


@pytest.mark.parametrize("module", [quorate.redis, quorate.redis.asyncio])
async def test_pool_can_be_handled_like_that_of_redis_py(url, key, module):
    first, changed = module.from_url(url), module.ConnectionPool.from_url(url)
    assert isinstance(first.connection_pool, module.ConnectionPool)
    assert isinstance(module.BlockingConnectionPool(), module.ConnectionPool)
    changed.connection_class = type("Subclass", (changed.connection_class,), {})
    copied = module.ConnectionPool(**first.connection_pool.connection_kwargs)
    for count, pool in enumerate([changed, copied], 1):
        assert await done(module.Redis(connection_pool=pool).incr(key)) == count
        await done(pool.disconnect())


@pytest.mark.parametrize("protocol", [2, 3])
async def test_blocking_commands_in_a_pipeline_answer_like_redis_py(cluster, url, make, protocol):
    def calls(pipe):
        pipe.flushdb().rpush("l", *"abcdef").blpop("l").brpop(["none", "l"]).blmove("l", "m", 0)
        pipe.brpoplpush("l", "m").blmpop(0, 1, "l", direction="LEFT", count=5).blpop("l", 0.001)
        pipe.zadd("z", {"a": 1, "b": 2, "c": 3}).bzpopmin("z").bzpopmax("z").blpop("z").blpop(
            "m", -1
        )
        pipe.bzmpop(0, 1, ["z"], min=True).xadd("s", {"f": 1}, "1-1").xread({"s": 0}, block=0)
        pipe.xread({"s": "$"}, block=1).xreadgroup("g", "c", {"s": ">"}, block=0)
        pipe.xgroup_create("s", "g", 0).xreadgroup("g", "c", {"s": ">"}, block=0)
        return pipe.xreadgroup("g", "d", {"s": "0"}, block=0).execute(raise_on_error=False)

    with redis.Redis(*cluster.address(1), protocol=protocol) as plain:
        expected = calls(plain.pipeline(transaction=False))
    found = await done(calls(make(url, protocol=protocol).pipeline(transaction=False)))
    assert repr(found) == repr(expected)


@pytest.mark.parametrize("protocol", [2, 3])
async def test_pubsub_is_that_of_redis_py(url, make, key, protocol):
    client = make(url, decode_responses=True, protocol=protocol, health_check_interval=1)
    pubsub = client.pubsub()

    async def receive(count):
        messages = [await done(pubsub.get_message(timeout=HANG_S)) for _ in range(count)]
        return [(message["type"], message["data"]) for message in messages]

    await done(pubsub.subscribe(key, "other"))
    await done(pubsub.psubscribe("oth*"))
    await done(client.publish("other", "é"))
    assert await receive(5) == [
        *[("subscribe", 1), ("subscribe", 2), ("psubscribe", 3)],
        *[("message", "é"), ("pmessage", "é")],
    ]
    assert await done(pubsub.get_message(timeout=0)) is None
    await done(pubsub.punsubscribe())
    assert await receive(1) == [("punsubscribe", 2)]
    await done(client.connection_pool.disconnect())
    assert await receive(2) == [("subscribe", 1), ("subscribe", 2)]
    assert pubsub.connection.gaps == 1
    await done(pubsub.unsubscribe())
    assert await receive(2) == [("unsubscribe", 1), ("unsubscribe", 0)]
    assert not pubsub.subscribed
    await done(getattr(pubsub, "aclose", pubsub.close)())
    assert await done(client.ping()) is True


@pytest.mark.long
async def test_subscription_outlasts_the_retry_timeout(one_node, url, make, key, caplog):
    """The outage's error made redis-py disconnect, so the subscription could not resume."""
    with CuttableLink(one_node.address(1)) as link:
        pubsub = make(f"redis://{link.address}", retry_timeout=1).pubsub()
        await done(pubsub.subscribe(key))
        await done(pubsub.get_message(timeout=HANG_S))
        link.cut()
        while "waits for the end of an outage" not in caplog.text:
            assert await done(pubsub.get_message(timeout=HANG_S)) is None
        await done(make(url).publish(key, "missed"))
        link.restore()
        while (message := await done(pubsub.get_message(timeout=HANG_S))) is None:
            pass
        assert message["data"] == b"missed"
        await done(getattr(pubsub, "aclose", pubsub.close)())


async def test_subscriptions_return_after_a_failed_attempt(url, make):
    """After `disconnect`, redis-py's callback was called only once, also if that failed."""
    client = make(url)
    await done(client.execute_command("ACL SETUSER returning on >secret +@all &*"))
    pubsub = make(url, username="returning", password="secret").pubsub()
    await done(pubsub.subscribe("returns"))
    await done(pubsub.connection.disconnect())
    await done(client.execute_command("ACL SETUSER returning off"))
    with pytest.raises(redis.AuthenticationError):
        await done(pubsub.get_message(timeout=HANG_S))
    await done(client.execute_command("ACL SETUSER returning on"))
    assert (await done(pubsub.get_message(timeout=HANG_S)))["type"] == "subscribe"
    await done(client.publish("returns", "again"))
    assert (await done(pubsub.get_message(timeout=HANG_S)))["data"] == b"again"
    await done(getattr(pubsub, "aclose", pubsub.close)())


EXITS = """
import sys, quorate

class Result:  # as Celery's
    def __del__(self):
        self.pubsub.unsubscribe("news")
        self.pubsub.close()

results = [Result(), Result()]
for result in results:
    result.pubsub = quorate.Redis.from_url(sys.argv[1]).pubsub()
    result.pubsub.subscribe("news")
results[0].pubsub.connection.disconnect()
"""


def test_finalizer_may_use_a_subscription_at_exit(url):
    """It waited forever for a thread, which no longer runs then."""
    result = python(EXITS, url)
    assert (result.returncode, result.stderr) == (0, "")


def is_readable(connection, timeout_s=HANG_S):
    return bool(select.select([connection._sock], [], [], timeout_s)[0])  # noqa: SLF001 - as kombu


def test_polled_connection_waits_in_the_background(cluster, key):
    """kombu sends `BRPOP`, polls the socket, and then reads one reply."""
    with (
        losing_reply(cluster.address(1), b"QUORATE.ATTEMPT") as port,
        quorate.Redis("127.0.0.1", port, single_connection_client=True) as client,
        cluster.redis(1) as plain,
    ):
        connection = client.connection
        assert not is_readable(connection, 0)
        connection.send_command("BRPOP", key, 0)
        assert not is_readable(connection, 0)
        plain.rpush(key, "a", "b", "c")
        assert is_readable(connection)
        assert connection.read_response() == [key.encode(), b"c"]
        assert not is_readable(connection, 0)

        connection.send_command("BRPOP", key, 0)
        assert is_readable(connection)
        connection.disconnect()  # with its reply unread
        assert plain.lrange(key, 0, -1) == [b"a", b"b"]


def test_interrupted_read_leaves_no_wait_behind(cluster, url, key):
    """The next command waited for the pop, and got its reply."""

    def interrupt():
        eventually(lambda: plain.info("clients")["blocked_clients"], "the client waits")
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    with contextlib.ExitStack() as stack:
        handler = signal.signal(signal.SIGINT, signal.default_int_handler)
        stack.callback(signal.signal, signal.SIGINT, handler)
        plain = stack.enter_context(cluster.redis(1))
        client = stack.enter_context(quorate.Redis.from_url(url, single_connection_client=True))
        assert not is_readable(client.connection, 0)
        stack.enter_context(ThreadPoolExecutor(1)).submit(interrupt)
        with pytest.raises(KeyboardInterrupt):
            client.blpop(key)
        plain.rpush(key, "a")
        assert client.llen(key) == 1


def test_close_ends_the_wait_of_another_thread(cluster, url, key):
    with ThreadPoolExecutor(1) as thread, cluster.redis(1) as plain:
        with quorate.Redis.from_url(url) as client:
            waiting = thread.submit(client.blpop, key)
            eventually(lambda: plain.info("clients")["blocked_clients"], "the client waits")
        assert isinstance(waiting.exception(HANG_S), quorate.NotExecutedError)


# --------------------------------------------------------------------- the counter


def count_100(client):
    """Returns the value after each of 100 increments."""

    def add_one(pipe):
        pipe.multi()
        pipe.incr("counter").incr(own)

    own = f"thread:{threading.get_ident()}"
    values = [client.incr("counter") for _ in range(25)]
    values += [client.transaction(add_one, own)[0] for _ in range(5)]
    for length, transaction in ((20, True), (50, False)):
        pipe = client.pipeline(transaction)
        for _ in range(length):
            pipe.incr("counter")
        values += pipe.execute()
    assert values == sorted(values)
    return values


@contextlib.contextmanager
def killed_in_turn(cluster):
    ended, kills = threading.Event(), []

    def kill():
        for node in itertools.takewhile(
            lambda _: not ended.is_set(), itertools.cycle(cluster.nodes)
        ):
            cluster.kill(node)
            kills.append(node)
            cluster.restart(node)
            cluster.wait_until_caught_up()

    with ThreadPoolExecutor(1) as thread:
        killing = thread.submit(kill)
        try:
            yield
        finally:
            ended.set()
            killing.result()
            print(f"{len(kills)} nodes were killed")


@pytest.mark.parametrize(
    "total",
    [pytest.param(3_000, marks=pytest.mark.long), pytest.param(100_000, marks=pytest.mark.soak)],
)
def test_counter_while_nodes_are_killed(start_cluster, total):
    cluster = start_cluster()
    with quorate.Redis(*cluster.address(1), retry_timeout=HANG_S) as client:
        client.set("counter", 0)
        with killed_in_turn(cluster), ThreadPoolExecutor(4) as threads:
            values = sorted(itertools.chain(*threads.map(count_100, [client] * (total // 100))))
        assert values == list(range(1, total + 1))
        assert int(client.get("counter")) == total


def test_error_of_a_credential_provider_keeps_its_class(one_node):
    """It became a `ConnectionError`, which programs retry."""

    class Vault(redis.CredentialProvider):
        def get_credentials(self):
            raise KeyError("sealed")

    with quorate.Redis(host=one_node.servers[0], credential_provider=Vault()) as client:
        with pytest.raises(KeyError, match="sealed"):
            client.get("any")
        with client.pubsub() as subscriber, pytest.raises(KeyError, match="sealed"):
            subscriber.subscribe("any")


def test_copied_pool_with_a_connect_function_has_its_own_database(one_node, key):
    """It shared the link of the first pool, and wrote to that database."""
    greet = redis.Connection.on_connect
    with quorate.Redis(host=one_node.servers[0], redis_connect_func=greet) as first:
        pool = first.connection_pool
        copied = redis.ConnectionPool(pool.connection_class, **pool.connection_kwargs | {"db": 3})
        assert first.incr(key) == 1
        assert redis.Redis(connection_pool=copied).incr(key) == 1
        copied.disconnect()


@pytest.mark.parametrize("calls_before", [1, 2])
async def test_login_outlasts_its_password(url, make, key, calls_before):
    """The first wait or command on a node opened another socket, whose login was refused."""
    admin, client = make(url), make(url, username="rotating", password="old")
    await done(admin.execute_command("ACL SETUSER rotating on +@all ~* resetpass >old"))
    for _ in range(calls_before):
        await done(client.rpush(key, "job"))
    await done(admin.execute_command("ACL SETUSER rotating resetpass >new"))
    assert await done(client.acl_whoami()) == "rotating"
    assert (await done(client.blpop([key])))[1] == b"job"
    assert await done(client.rpush(key, "job")) == calls_before


@pytest.mark.parametrize("kind", [str, bytes])
def test_missing_certificate_file_is_named(tmp_path, kind):
    options = {"ssl": True, "ssl_ca_certs": kind(tmp_path / "ca.crt"), "retry_timeout": 0.5}
    with (
        quorate.Redis(host="127.0.0.1:1", **options) as client,
        pytest.raises(redis.ConnectionError, match=r"check ssl_ca_certs: .*ca\.crt does not exist"),
    ):
        client.get("k")
