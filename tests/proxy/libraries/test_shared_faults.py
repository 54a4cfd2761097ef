"""Real libraries with default settings lose and duplicate nothing in failures or overload."""

import contextlib
import re

import pytest
from benchmarks.harness.jobs.defaults.libraries import USUAL_LIBRARIES
from tests.proxy.libraries.counting import CLIENTS, CountingClient
from tests.proxy.libraries.processes import MISSING, Application, ProxyProcess, is_installed
from tests.proxy.libraries.shared_faults import EARLIEST_ERROR_S, Fault, SharedFaults
from tests.proxy.libraries.unknown_libraries import Subscriber

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.timeout(1200)]

JOB_LIBRARIES = [*USUAL_LIBRARIES, "sidekiq-7", "sidekiq-8", "huey"]


def if_installed(names):
    return [
        pytest.param(name, marks=pytest.mark.skipif(not is_installed(name), reason=MISSING))
        for name in names
    ]


@pytest.fixture(scope="module")
def results(shared_cluster, tmp_path_factory):
    directory = tmp_path_factory.mktemp("libraries")
    with contextlib.ExitStack() as stack:
        proxy = stack.enter_context(ProxyProcess(directory, shared_cluster.servers))
        proxy.start()

        def start(kind, names):
            return {
                name: stack.enter_context(kind(name, directory / name, proxy.address))
                for name in filter(is_installed, names)
            }

        clients, applications = start(CountingClient, CLIENTS), start(Application, JOB_LIBRARIES)
        subscribers = start(Subscriber, ["subscriber"])
        faults = SharedFaults(shared_cluster, proxy, applications, clients, subscribers)
        faults.run()
    return faults


@pytest.mark.parametrize("library", if_installed([*JOB_LIBRARIES, *CLIENTS, "subscriber"]))
def test_library_works_again_after_each_fault(results, library):
    (results.applications | results.clients | results.subscribers)[library].print_logs()
    assert results.stalls.get(library) is None


@pytest.mark.parametrize("fault", Fault)
@pytest.mark.parametrize("library", if_installed(JOB_LIBRARIES))
def test_each_job_runs_once_and_workers_survive(results, library, fault):
    application = results.applications[library]
    application.print_logs()
    assert results.jobs[library, fault] & application.jobs_with("started")
    assert results.unexcused_harm(library, fault) == {}


@pytest.mark.parametrize("fault", Fault)
@pytest.mark.parametrize("client", if_installed(CLIENTS))
def test_each_write_is_stored_as_its_answer_says(results, client, fault):
    assert results.calls[client, fault]
    for call in results.calls[client, fault]:
        copies = {results.elements[client][element] for element in call.elements}
        if call.answer == "OK":
            assert copies == {1}, call
            continue
        assert re.search("UNKNOWN|NOTEXECUTED", call.answer), call
        assert call.seconds > EARLIEST_ERROR_S or fault is Fault.OVERLOAD, call
        if call.form == "pipeline":  # the answer is only its first error
            assert copies <= {0, 1}, call
        else:
            assert copies == {0} or (copies == {1} and "UNKNOWN" in call.answer), call


@pytest.mark.skipif(not is_installed("huey"), reason=MISSING)
def test_huey_runs_the_tasks_that_become_due_in_an_outage(results):
    """Its poll was sent to a leader without followers, got `UNKNOWN`, and removed them later."""
    huey = results.applications["huey"]
    huey.print_logs()
    assert results.huey_schedule.polls_in_doubt() == []
    assert "huey" not in results.stalls  # `SharedFaults` has waited for each of these tasks


def test_stopped_proxies_know_the_outcome_of_every_write(results):
    assert results.proxy_statuses == [0, 0]
