"""How `quorate.celery` stores results and waits for them, without a worker."""

import contextlib
import gc
import os
import subprocess
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import celery
import pytest
import redis
from tests.integration.job_workers import awaiting_results
from tests.proxy.libraries.cuttable_link import CuttableLink
from tests.support.eventually import HANG_S, eventually

from quorate.celery import backend, subscription

pytestmark = [
    pytest.mark.processes,
    pytest.mark.filterwarnings("ignore:Call to deprecated setex"),
    pytest.mark.lowest_versions,
]


@contextlib.contextmanager
def application(server, login="", **settings):
    url = f"redis://{login}{server}/3"
    app = celery.Celery(broker=url, backend=f"quorate.celery:Backend+{url}", set_as_current=False)
    app.conf.update(broker_transport="quorate.celery:Transport", **settings)
    with app, awaiting_results(app):
        yield app
        app.backend.client.subscription().close()
    app.backend.client.connection_pool.disconnect()


@pytest.fixture
def store(one_node):
    with redis.Redis(*one_node.address(1), db=3) as client:
        eventually(lambda: not client.pubsub_channels(), "earlier subscribers are gone")
        client.config_resetstat()
        yield client


@pytest.fixture
def app(one_node, store):  # noqa: ARG001 - it resets the counts
    with application(one_node.servers[0]) as app:
        yield app


@pytest.fixture
def restricted(one_node, store):
    """Returns an application whose user has all permissions except for these rules."""

    def create(*rules):
        name = uuid.uuid4().hex
        store.execute_command("ACL SETUSER", name, "on", ">secret", "~*", "&*", "+@all", *rules)
        return stack.enter_context(application(one_node.servers[0], f"{name}:secret@"))

    with contextlib.ExitStack() as stack:
        yield create


def calls(store, command):
    return store.info("commandstats").get(f"cmdstat_{command}", {}).get("calls", 0)


def states_of_new_task(app):
    """Sends a task, stores two states at once, and returns all that `on_message` gets."""
    result = app.send_task("work")
    report_progress(app, result)
    return states_until_done(app, result)


def report_progress(app, result):
    for step in (1, 2):
        app.backend.store_result(result.id, step, "PROGRESS")


def states_until_done(app, result):
    seen = []

    def finish(state):
        seen.append(state["result"])
        if state["result"] == 2:
            app.backend.mark_as_done(result.id, 7)

    assert result.get(HANG_S, on_message=finish) == 7
    return seen


# ---------------------------------------------------------------------- waiting


def test_threads_share_one_subscriber_and_see_only_their_own_states(app, store):
    """Each thread opened a connection of its own."""
    together = threading.Barrier(8)

    def request(_):
        held = app.send_task("work")
        together.wait(HANG_S)
        subscribers = len(store.client_list("pubsub"))
        together.wait(HANG_S)
        return subscribers, states_of_new_task(app), held.state

    with ThreadPoolExecutor(8) as threads:
        assert list(threads.map(request, range(8))) == [(1, [1, 2, 7], "PENDING")] * 8


def test_most_tasks_are_sent_on_an_active_subscription(app, store, monkeypatch):
    monkeypatch.setattr(subscription, "SPARE_LIFE_MS", 10**9)
    monkeypatch.setattr(subscription, "SWEEP_US", 10**12)
    for _ in range(31):
        assert states_of_new_task(app) == [1, 2, 7]
    assert calls(store, "subscribe") == 5  # for 1, 2, 4, 8 and 16 tasks
    group = celery.group([app.signature("work")] * 30, app=app)()
    assert calls(store, "subscribe") == 7  # a group makes two ids before it sends a task
    assert {uuid.UUID(each.id).version for each in group.results} == {4}


def test_threads_that_wait_on_one_backend_do_not_wake_each_other(app):
    results, turns = [app.send_task("work") for _ in range(32)], []

    def wait(result):
        with pytest.raises(celery.exceptions.TimeoutError):
            result.get(1.5, on_interval=lambda: turns.append(result))

    with ThreadPoolExecutor(len(results)) as threads:
        list(threads.map(wait, results))
    assert len(turns) <= 2 * len(results)  # each turn waits for a second


def test_inbox_keeps_nothing_of_a_result_that_is_gone(monkeypatch):
    monkeypatch.setattr(subscription, "MAX_UNREAD_BYTES", 2)
    wanted = {b"kept"}
    inbox = subscription.Inbox(wanted)
    for channel in (b"a", b"b", b"c"):
        wanted.add(channel)
        inbox.put(channel, b"1")
        wanted.remove(channel)
    inbox.put(b"kept", b"2")
    assert (inbox.missed, inbox.take(0), inbox.take(0)) == (set(), b"2", None)


IN_GEVENTS_THREADS = """
from gevent import monkey; monkey.patch_all()
import sys, celery, gevent
app = celery.Celery(broker=sys.argv[1], backend=sys.argv[1])
in_pool = gevent.get_hub().threadpool.apply
def here(function): return function()
def finish(result): app.backend.mark_as_done(result.id, 7)
def new_result():  # the broker's pooled connections must not change threads
    app.backend.on_task_call(None, task_id := celery.uuid())
    return app.AsyncResult(task_id)
for send in (here, in_pool):
    for wait in (here, in_pool):
        result = send(new_result)
        gevent.spawn_later(0.2, finish, result)
        print(wait(lambda: result.get(100)))
"""


@pytest.mark.long
def test_result_crosses_gevents_thread_pool(one_node):
    """The subscriber of a pool's thread stood still while that thread was idle."""
    command = [sys.executable, "-c", IN_GEVENTS_THREADS, f"quorate+redis://{one_node.servers[0]}/3"]
    assert subprocess.check_output(command, text=True).split() == ["7"] * 4


def test_chosen_ids_are_kept_and_covered(app, store):
    results = [app.send_task("work", task_id=f"chosen-{number}") for number in range(5)]
    assert len(store.pubsub_channels("celery-task-meta-chosen-*")) == len(results)


def test_unused_channels_are_dropped(app, store, monkeypatch):
    def send():
        for number in range(20):
            app.send_task("work", ignore_result=number % 2)
        with pytest.raises(celery.exceptions.TimeoutError):  # Celery keeps this result
            app.send_task("work").get(0.01)

    kept = app.send_task("work")
    with ThreadPoolExecutor() as thread:
        thread.submit(send).result()
    gc.collect()
    monkeypatch.setattr(subscription, "SPARE_LIFE_MS", 0)
    wanted = [app.backend.get_key_for_task(kept.id)]
    eventually(lambda: store.pubsub_channels() == wanted, "only the awaited channel is left")


def test_forked_child_has_its_own_ids_and_gets_an_inherited_result(app):
    inherited, *_ = (app.send_task("work") for _ in range(8))
    reading, writing = os.pipe()
    if (child := os.fork()) == 0:
        try:
            with ThreadPoolExecutor() as thread:
                sent = thread.submit(app.send_task, "work").result()
            value = inherited.get(
                HANG_S, on_interval=lambda: app.backend.mark_as_done(inherited.id, 7)
            )
            os.write(writing, f"{sent.id} {value}".encode())
        finally:
            os._exit(0)
    os.close(writing)
    with open(reading) as pipe:  # noqa: PTH123
        childs_id, value = pipe.read().split()
    os.waitpid(child, 0)
    assert value == "7"
    assert childs_id not in {app.send_task("work").id for _ in range(8)}
    assert inherited.get(HANG_S) == 7


@pytest.mark.long
@pytest.mark.parametrize(("other_mib", "states"), [(0, [1, 2, 7]), (33, [2, 7])])
def test_states_from_a_move_are_resumed_or_else_fetched(one_node, app, store, other_mib, states):
    """A node keeps 32 MiB of messages."""
    with CuttableLink(one_node.address(1)) as link, application(link.address) as caller:
        result = caller.send_task("work")
        link.cut()
        report_progress(app, result)
        for _ in range(other_mib):
            store.publish("other", bytes(2**20))
        link.restore()
        assert states_until_done(app, result) == states


def test_result_that_overflows_the_inbox_is_fetched(app, monkeypatch):
    monkeypatch.setattr(subscription, "MAX_UNREAD_BYTES", 1)
    first, last = app.send_task("work"), app.send_task("work")

    def finish():
        if not first.backend.mget([app.backend.get_key_for_task(first.id)])[0]:
            for each in (first, last):
                app.backend.mark_as_done(each.id, 7)
            app.AsyncResult(uuid.uuid4().hex).then(print)  # its confirmation follows both results

    assert first.get(HANG_S, on_interval=finish) == 7


def test_subscriber_without_listeners_does_not_reconnect(app, store):
    """It would report an outage after a test had stopped its cluster."""
    for _ in range(4):
        app.send_task("work")
    first = app.backend.client.subscription()
    store.client_kill_filter(_type="pubsub")
    eventually(lambda: first.is_closed, "the subscription has closed itself")
    assert states_of_new_task(app) == [1, 2, 7]


def test_missing_permission_fails_only_a_caller_that_has_to_wait(restricted):
    app = restricted("-subscribe")
    finished, running = app.send_task("work"), app.send_task("work")
    app.backend.mark_as_done(finished.id, 7)
    assert finished.get(HANG_S) == 7
    for _ in range(2):
        with pytest.raises(redis.exceptions.NoPermissionError):
            running.get(HANG_S)


# ---------------------------------------------------------------------- storing


def test_each_state_is_one_script(app, store, key):
    app.backend.mark_as_started(key)
    app.backend.store_result(key, 1, "PROGRESS")
    app.backend.mark_as_done(key, 7)
    assert [calls(store, each) for each in ("eval", "exec")] == [3, 0]
    assert app.AsyncResult(key).get(HANG_S) == 7
    assert 0 < store.ttl(app.backend.get_key_for_task(key)) <= 86400


@pytest.mark.parametrize("rules", [[], ["-eval"]])
@pytest.mark.parametrize("size", [1, backend.MAX_SCRIPTED_BYTES])
def test_only_a_success_is_never_overwritten(app, restricted, key, size, rules):
    ours, other, text = restricted(*rules).backend, app.backend, "é" * size

    def stored():
        return other.get_task_meta(key, cache=False)["result"]

    other.store_result(key, "theirs", "PROGRESS")
    ours.store_result(key, text, "PROGRESS")
    assert stored() == text
    other.mark_as_done(key, text + "done")
    for state in ("PROGRESS", "SUCCESS"):
        ours.store_result(key, text + "late", state)
        assert stored() == text + "done"
    other.forget(key)
    other.mark_as_done(key, "again")
    assert stored() == "again"


def test_result_that_cannot_be_published_is_an_error(restricted, key):
    with pytest.raises(redis.ResponseError):
        restricted("resetchannels").backend.mark_as_done(key, 7)


@pytest.mark.parametrize("serializer", ["json", "pickle"])
def test_settings_of_results_apply(one_node, store, key, serializer):
    settings = {"result_serializer": serializer, "accept_content": [serializer]}
    settings |= {"result_backend_transport_options": {"global_keyprefix": "shop:"}}
    with application(one_node.servers[0], result_expires=None, **settings) as app:
        assert states_of_new_task(app) == [1, 2, 7]
        app.backend.mark_as_done(key, 7)
    assert store.ttl(f"shop:celery-task-meta-{key}") == -1


@pytest.mark.skipif(celery.VERSION < (5, 7), reason="Celery 5.7 has added this setting")
def test_failure_has_its_own_expiry(one_node, store, key):
    with application(one_node.servers[0], result_failure_expires=1000) as app:
        app.backend.mark_as_failure(key, ValueError())
    assert 0 < store.ttl(f"celery-task-meta-{key}") <= 1000
