"""The two drivers where Python is served: threads, greenlets, signals and event loops."""

import asyncio
import contextlib
import inspect
import itertools
import random
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from tests.client.test_quorate_redis import done, make, python  # noqa: F401 - a fixture
from tests.integration.lossy_proxy import losing_reply
from tests.support.event_loops import on_both_loops
from tests.support.eventually import HANG_S, eventually
from tests.support.steady import real_timeouts

import quorate
import quorate.asyncio
from quorate.client.clerk.base import route_to
from quorate.client.connection.access import Access
from quorate.client.core.clerk.core import ClerkCore
from quorate.client.core.clerk.operations import get
from quorate.client.core.engine.interface import DriverCall
from quorate.client.core.pipelines.subscriber import SubscriberCore
from quorate.client.drivers.blocking import BlockingDriver
from quorate.client.drivers.subscribers import SubscriberThread

pytestmark = [pytest.mark.processes, pytest.mark.both_builds]


@pytest.mark.long
@pytest.mark.parametrize("kind", [quorate.Clerk, quorate.Redis])
def test_threads_share_a_link_and_its_entries(one_node, key, kind):
    with kind(one_node.servers[0]) as client, ThreadPoolExecutor(16) as threads:
        client.append(key, "x")
        with one_node.redis(1) as plain:
            entries = one_node.status(1).commit_index
            connections = len(plain.client_list())
            lengths = sorted(threads.map(lambda _: client.append(key, "x"), range(480)))
            assert len(plain.client_list()) <= connections + 1  # perhaps a probe
    assert lengths == list(range(2, 482))
    assert one_node.status(1).commit_index - entries < 360


FILES = """
import os, sys, quorate
def files():
    return len(os.listdir("/proc/self/fd"))
before, clients = files(), [quorate.Redis(sys.argv[1]) for _ in range(20)]
for client in clients:
    client.ping()
assert files() - before < 2 * len(clients)
for client in clients:
    client.close()
while files() > before:  # a thread may still be connecting a probe
    pass
"""


@pytest.mark.long
def test_idle_clients_keep_only_their_sockets_open(one_node):
    """Each kept a socket pair too, so a process with a client per greenlet ran out of files."""
    result = python(FILES, one_node.servers[0])
    assert (result.returncode, result.stderr) == (0, "")


GEVENT = """
from gevent import monkey; monkey.patch_all()
import gevent, sys, quorate
server, key = sys.argv[1:]
with quorate.Clerk(server) as clerk, quorate.Redis(server) as store, clerk.subscribe(key) as news:
    waiting = gevent.spawn(store.blpop, key + ":jobs")
    calls = [gevent.spawn(call, key) for call in (clerk.increment, store.incr) * 50]
    assert sorted(call.get() for call in calls) == list(range(1, 101))
    with gevent.Timeout(0.05, False):
        clerk.list(key + ":none").pop_front(wait=1000)
    clerk.list(key + ":jobs").push_back("job")
    store.publish(key, "message")
    print(waiting.get()[1], news.receive().data)
"""


@pytest.mark.long
def test_clients_work_under_gevent(one_node, key):
    result = python(GEVENT, one_node.servers[0], key)
    assert (result.stdout, result.stderr) == ("b'job' b'message'\n", "")


ENDED_HUB = """
from gevent import monkey; monkey.patch_all()
import gevent, os, sys, quorate
theirs, ended = quorate.Redis(sys.argv[1]), []
def run():
    theirs.ping()
    ended.append(gevent.get_hub().destroy())
gevent.get_hub()
monkey.get_original("_thread", "start_new_thread")(run, ())
while not ended:
    gevent.sleep(0.01)
with quorate.Redis(sys.argv[1]) as ours:
    ours.ping()
os._exit(0)  # `theirs` cannot be closed without its event loop
"""


@pytest.mark.long
def test_spare_doorbell_outlives_the_gevent_loop_of_its_thread(one_node):
    result = python(ENDED_HUB, one_node.servers[0])
    assert (result.returncode, result.stderr) == (0, "")


CHANGED_THREAD = """
from gevent import monkey; monkey.patch_all()
import gevent, sys, quorate
server, key, others = sys.argv[1:]
with quorate.Redis(server) as store:
    for _ in range(50):
        store.incr(key)
        if others == "others":
            with quorate.Redis(server) as other:  # uses up the spare doorbell
                other.ping()
        gevent.get_hub().threadpool.apply(store.incr, [key])
    print(store.get(key))
"""


@pytest.mark.long
@pytest.mark.parametrize("others", ["alone", "others"])
def test_client_moves_between_gevents_threads(one_node, key, others):
    """A thread reused a `poll` object from another thread's event loop, and the process crashed."""
    result = python(CHANGED_THREAD, one_node.servers[0], key, others)
    assert (result.returncode, result.stdout, result.stderr) == (0, "b'100'\n", "")


EARLY_FORK = """
from gevent import monkey; monkey.patch_all()
import gevent, os, sys, quorate
server, key = sys.argv[1:]
with quorate.Redis(server, single_connection_client=True) as store:
    store.rpush(key, "a", "b")
    assert store.connection._sock
    store.connection.send_command("BLPOP", key, 0)
    if os.fork() == 0:
        gevent.wait()
        os._exit(0)
    os.wait()
    print(store.connection.read_response()[1], store.lpop(key))
"""


@pytest.mark.long
def test_forked_child_does_not_repeat_a_polled_pop_under_gevent(one_node, key):
    """The child inherits the pop's greenlet, which has not started yet."""
    result = python(EARLY_FORK, one_node.servers[0], key)
    assert (result.stdout, result.stderr) == ("b'a' b'b'\n", "")


WITHOUT_POLL = """
import select; del select.poll  # as eventlet does
import sys, quorate
server, key = sys.argv[1:]
with quorate.Redis(server) as store:
    print(store.append(key, "x" * 900_000), store.delete(key), store.blpop(key, 0.01))
"""


@pytest.mark.long
def test_blocking_driver_works_without_poll(one_node, key):
    result = python(WITHOUT_POLL, one_node.servers[0], key)
    assert (result.stdout, result.stderr) == ("900000 1 None\n", "")


def test_signal_handler_may_call_inside_a_call(one_node, key):
    handled = threading.Event()

    def interrupt():
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
        handled.wait(HANG_S)

    with contextlib.ExitStack() as stack:
        port = stack.enter_context(losing_reply(one_node.address(1), b"INCRBY", interrupt))
        store = stack.enter_context(quorate.Redis("127.0.0.1", port))
        before = signal.signal(signal.SIGUSR1, lambda *_: (store.incr(key), handled.set()))
        stack.callback(signal.signal, signal.SIGUSR1, before)
        assert [store.incr(key), store.incr(key)] == [1, 3]


@pytest.mark.long
def test_interrupt_at_any_point_of_a_turn_ends_the_calls_of_others(one_node, key):
    """Ctrl-C in the thread that read for all could drop another thread's call, which then hung."""
    route, dialer = route_to(tuple(one_node.servers), Access(), quorate.ClerkSettings())
    driver = BlockingDriver(lambda: ClerkCore(route, random.Random(0)), dialer, route.cluster)

    def is_interrupted_after(returns):
        call, count = DriverCall(get(key)), itertools.count()

        def interrupt(_frame, event, _argument):
            if event == "c_return" and next(count) == returns:
                raise KeyboardInterrupt

        driver.execute(get(key), None)
        driver.submit(call)
        try:
            sys.setprofile(interrupt)
            driver.wait_until(lambda: call.outcome)
            sys.setprofile(None)
        except KeyboardInterrupt:
            driver.wait_until(lambda: call.outcome)
            return True
        return False

    with contextlib.closing(driver):
        assert list(itertools.takewhile(is_interrupted_after, itertools.count()))


INTERRUPTED_CREATION = """
import sys, quorate

def interrupt(frame, event, function):
    is_ours = frame.f_globals["__name__"].startswith("quorate")
    if is_ours and event == "c_return" and function.__name__ == "__enter__":
        raise KeyboardInterrupt

quorate.Redis(sys.argv[1])
try:
    sys.setprofile(interrupt)
    quorate.Redis(sys.argv[1])
except KeyboardInterrupt:
    print(quorate.Redis(sys.argv[1]).ping())
"""


@pytest.mark.long
def test_client_can_be_created_after_an_interrupted_creation(one_node):
    """Ctrl-C right after `with` had acquired a mutex left it held, and the next client hung."""
    result = python(INTERRUPTED_CREATION, one_node.servers[0])
    assert (result.stdout, result.stderr) == ("True\n", "")


@pytest.mark.long
def test_interrupted_wait_for_a_message_leaves_the_subscriber_unlocked(one_node, key):
    """The lock stayed held for as long as the exception lived, which stopped the subscription."""
    route, dialer = route_to(tuple(one_node.servers), Access(), quorate.ClerkSettings())
    core = SubscriberCore(route, random.Random(0), None)
    subscriber = SubscriberThread(core, dialer, route.cluster)

    def is_interrupted_after(events):
        count = itertools.count()

        def interrupt(_frame, event, _argument):
            if event in {"call", "c_return"} and next(count) == events:
                raise KeyboardInterrupt

        try:
            sys.setprofile(interrupt)
            subscriber.wait(None)
            sys.setprofile(None)
        except KeyboardInterrupt:
            assert other.submit(subscriber.wait, None).result(HANG_S)
            return True
        return False

    with ThreadPoolExecutor(1) as other, contextlib.closing(subscriber):
        subscriber.submit([b"SUBSCRIBE", key.encode()])  # its confirmation stays unread
        assert list(itertools.takewhile(is_interrupted_after, itertools.count()))


async def test_handles_return_real_coroutines(one_node, key):
    """anyio cannot cancel a task whose coroutine is compiled."""
    async with quorate.AsyncClerk(one_node.servers) as clerk:
        pop = clerk.list(key).pop_front()
        assert inspect.iscoroutine(pop)
        assert await pop is None


def test_asyncio_clients_work_in_a_second_run(one_node, key):
    clerk, store = (
        quorate.AsyncClerk(one_node.servers),
        quorate.asyncio.Redis(host=one_node.servers),
    )

    async def work():
        async with clerk.lock(key):
            await store.rpush(key, "a", "b")
            return (await store.blpop(key))[1], await clerk.list(key).pop_front(wait=1)

    assert [asyncio.run(work()) for _ in range(2)] == [(b"a", b"b")] * 2
    asyncio.run(clerk.close())
    asyncio.run(store.aclose())


@on_both_loops
async def test_cancellation_at_any_turn_ends_a_pop_and_loses_nothing(one_node, key):
    async with quorate.asyncio.Redis(host=one_node.servers) as store:
        await store.rpush(key, "job")
        for turns in (*range(10), 20, 40, 80, 160):
            worker = asyncio.ensure_future(store.blpop(key))
            for _ in range(turns):
                await asyncio.sleep(0)
            if worker.cancel():
                with pytest.raises(asyncio.CancelledError):
                    await worker
                assert await store.lrange(key, 0, -1) == [b"job"]
                await store.blpop(key)
            await store.rpush(key, "job")


@pytest.mark.parametrize("kind", ["Clerk", "Redis"])
def test_cancelled_pop_is_put_back_after_its_loop_has_ended(one_node, key, kind):
    popped, ended = threading.Event(), threading.Event()

    async def work(server):
        if kind == "Clerk":
            pop = quorate.AsyncClerk(server).list(key).pop_back()
        else:
            pop = quorate.asyncio.Redis(host=server).rpop(key)
        task = asyncio.ensure_future(pop)
        await asyncio.to_thread(popped.wait)
        return task  # which the end of the loop cancels

    with (
        losing_reply(one_node.address(1), b"RPOP", lambda: popped.set() or ended.wait()) as port,
        one_node.redis(1) as plain,
    ):
        plain.rpush(key, "a", "b")
        task = asyncio.run(work(f"127.0.0.1:{port}"))
        ended.set()
        left = [b"a", b"b"] if task.cancelled() else [b"a"]
        eventually(lambda: plain.lrange(key, 0, -1) == left, "the element is back")


@pytest.mark.long
async def test_further_requests_do_not_hide_a_frozen_node(healed_cluster, key):
    """Its system acknowledges each, which counted as progress."""
    node = await asyncio.to_thread(healed_cluster.leader)
    options = {"socket_timeout": 10 * HANG_S, "max_connections": 100_000}
    async with quorate.asyncio.Redis(
        host=f"127.0.0.1:{healed_cluster.port(node)}", **options
    ) as store:
        await store.incr(key)
        with real_timeouts(), healed_cluster.paused(node):
            calls = [asyncio.ensure_future(store.incr(key))]
            while not (await asyncio.wait(calls, timeout=0.05))[0]:
                calls.append(asyncio.ensure_future(store.get(key)))
            assert (await asyncio.gather(*calls))[0] == 2


async def test_hooks_of_redis_py_prepare_each_connection(one_node, make):  # noqa: F811
    admin = make(host=one_node.servers)
    await done(admin.execute_command("ACL SETUSER provided on >secret +@all"))
    provider = redis.UsernamePasswordCredentialProvider("provided", "secret")

    def greet(connection):
        connection.credential_provider = provider
        return connection.on_connect()

    async def greet_async(connection):
        await greet(connection)

    hook = greet if isinstance(admin, redis.Redis) else greet_async
    for options in ({"credential_provider": provider}, {"redis_connect_func": hook}):
        client = make(host=one_node.servers, decode_responses=True, **options)
        assert await done(client.acl_whoami()) == "provided"


@pytest.mark.long
def test_signal_handler_may_release_a_lock_anywhere_in_the_use_of_another(one_node, key):
    def interrupt(_frame, event, _argument):
        if event == "c_return" and next(steps) == place:  # where Python runs handlers
            other.release()

    with quorate.Clerk(one_node.servers) as clerk:
        for place in itertools.count():  # noqa: B007 - `interrupt` reads it
            other, steps = clerk.lock(f"{key} other").acquire(), itertools.count()
            lock = clerk.lock(key)
            sys.setprofile(interrupt)
            try:
                lock.acquire().release()
            finally:
                sys.setprofile(None)
            if other.is_held:
                break
    assert place > 10
