"""Each rule for a job library is needed: without it, a test with the real library fails."""

import re
import sys
from functools import partial
from pathlib import Path

import pytest
from tests.proxy.libraries import test_arq as arq
from tests.proxy.libraries import test_celery as celery
from tests.proxy.libraries import test_dramatiq as dramatiq
from tests.proxy.libraries import test_rq as rq
from tests.proxy.libraries import test_sidekiq as sidekiq
from tests.proxy.libraries.testbed import BrokenPromiseError, Testbed

from quorate.proxy.core.jobs import libraries
from quorate.proxy.core.jobs.rules import JobRules

WITHOUT_RULE = Path(__file__).with_name("without_rule.py")
PATIENCE_S = 30
"""A job that has not run by then counts as lost."""


def on_8(test, **arguments):
    return partial(test, version="sidekiq-8", **arguments)


failing_job = partial(on_8, sidekiq.test_job_that_fails_in_an_outage_is_stored_once)
unanswered_pop = on_8(sidekiq.test_due_job_is_put_back_if_its_pop_is_not_answered)

TESTS = {
    "arq.ArqRules.claims_job": partial(arq.test_draining_proxy_hands_out_no_job, version="arq"),
    "celery.CeleryRules.observe": celery.test_tasks_and_a_chord_that_finish_in_an_outage_succeed,
    "celery.CeleryRules.outage_policy": (
        celery.test_gevent_worker_with_a_large_pool_acknowledges_all_tasks
    ),
    "celery.CeleryRules.resent_job": (
        celery.test_task_that_is_resent_after_an_unknown_outcome_is_stored_once
    ),
    "celery.CeleryRules.may_miss": (
        celery.test_worker_keeps_its_tasks_when_the_node_of_its_subscriptions_fails
    ),
    "celery.CeleryRules.key_of_follow_up": celery.test_chord_and_chains_finish_in_a_full_cluster,
    "celery._is_from_worker": celery.test_worker_that_has_just_popped_a_task_waits,
    "celery._consumes_tasks": (
        celery.test_task_that_retries_while_no_node_is_reachable_is_not_dropped
    ),
    "celery.CeleryRules._stores_result": (
        celery.test_result_is_retried_if_the_worker_uses_another_broker
    ),
    "celery._uses_broker": celery.test_task_that_retries_without_a_majority_is_not_dropped,
    "celery._is_sent_by_task": (
        celery.test_retry_that_is_in_flight_when_an_outage_starts_is_not_dropped
    ),
    "celery._task_id_in": celery.test_tasks_and_a_chord_that_finish_in_an_outage_succeed,
    "dramatiq.DramatiqRules.observe": dramatiq.test_worker_whose_jobs_end_in_an_outage_waits,
    "dramatiq.DramatiqRules.outage_policy": dramatiq.test_worker_whose_jobs_end_in_an_outage_waits,
    "dramatiq.DramatiqRules.without_jobs": dramatiq.test_draining_proxy_hands_out_no_job,
    "rq.RqRules.outage_policy": rq.test_worker_whose_job_ends_in_an_outage_waits,
    "sidekiq.SidekiqRules.outage_policy": on_8(
        sidekiq.test_job_is_not_sent_to_a_fetch_that_has_timed_out
    ),
    "sidekiq.SidekiqRules.resent_job": failing_job(key="retry"),
    "sidekiq.SidekiqRules.returns_job": on_8(
        sidekiq.test_due_job_is_queued_if_an_outage_follows_its_pop
    ),
    "sidekiq.SidekiqRules.is_take": unanswered_pop,
    "sidekiq.SidekiqRules.put_back": unanswered_pop,
    "sidekiq.SidekiqRules.without_jobs": on_8(sidekiq.test_draining_proxy_hands_out_no_due_job),
    "sidekiq._stores_failed_job": failing_job(key="retry"),
    "sidekiq._trims_failed_jobs": failing_job(key="dead"),
    "sidekiq._requeues_unfinished_job": on_8(
        sidekiq.test_worker_that_stops_in_an_outage_returns_its_job
    ),
    "sidekiq._acknowledges_job": sidekiq.test_fetcher_acknowledges_a_job_that_ends_in_an_outage,
    "sidekiq._recovers_interrupted_job": (
        sidekiq.test_fetcher_requeues_a_dead_workers_job_if_an_outage_follows_its_pop
    ),
}
"""The test for each rule. `without_rule.py` explains the names."""
FOR_BYSTANDERS = {"sidekiq.SidekiqRules.observe"}
"""These only narrow another rule, so `tests/proxy/test_bystanders.py` tests them."""
FOR_NEXT_KOMBU = {"celery.CeleryRules.observe_reply", "celery.CeleryRules.wakes_workers"}
"""No release needs these yet, so `tests/proxy/test_libraries.py` imitates kombu's main branch."""


@pytest.mark.interpreted
def test_every_rule_is_listed():
    rules = {
        f"{kind.__module__.removeprefix(f'{libraries.__package__}.')}.{kind.__name__}.{name}"
        for kind in JobRules.__subclasses__()
        for name in vars(kind)
        if not name.startswith("_")
    }
    listed = {rule for rule in TESTS if re.search(r"Rules\.[^_]", rule)}
    assert rules - FOR_BYSTANDERS - FOR_NEXT_KOMBU == listed


@pytest.mark.soak
@pytest.mark.processes
@pytest.mark.parametrize("rule", TESTS)
def test_library_suffers_without_the_rule(rule, tmp_path):
    program = ("env", "QUORATE_COMPILE=0", sys.executable, "-P", WITHOUT_RULE, rule)
    with Testbed(tmp_path, program, PATIENCE_S) as testbed:
        with pytest.raises(BrokenPromiseError) as broken:
            TESTS[rule](testbed)
        print(f"without {rule}: {broken.value}")
