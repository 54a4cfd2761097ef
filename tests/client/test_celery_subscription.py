"""When the subscription that Celery's result backends share starts and ends."""

import gc

import pytest
from tests.support.eventually import eventually

celery = pytest.importorskip("celery")
pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.lowest_versions]


def test_subscription_is_closed_with_its_application(one_node):
    """Otherwise each discarded application would leave a connection and a thread behind."""
    url = f"quorate.celery:Backend+redis://{one_node.servers[0]}"
    app = celery.Celery(backend=url, set_as_current=False)
    subscription = app.backend.client.subscription()
    gc.collect()
    assert not subscription.is_closed
    app.close()
    del app
    gc.collect()
    eventually(lambda: subscription.is_closed, "the subscription is closed")


def test_result_from_another_process_is_subscribed_to_before_anybody_waits(one_node, key):
    """A later subscription could fetch only the last state, so `on_message` would miss some."""
    url = f"quorate.celery:Backend+redis://{one_node.servers[0]}"
    with celery.Celery(backend=url, set_as_current=False) as app, one_node.redis(1) as store:
        result = app.AsyncResult(key)
        result.then(lambda _: None)
        assert app.backend.get_key_for_task(key) in store.pubsub_channels()
        result.forget()
        app.backend.client.subscription().close()
