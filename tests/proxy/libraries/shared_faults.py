"""Takes all libraries through a series of faults, at the same time and behind the same proxy.

When a fault starts, each job library has running jobs and a backlog, and its producer is sending.
The last fault stops all workers, so that the jobs do not move while they are counted.
"""

import contextlib
import time
from collections import Counter, defaultdict
from enum import StrEnum

from benchmarks.harness.jobs.defaults import verdict
from benchmarks.harness.jobs.defaults.verdict import Harm
from benchmarks.harness.jobs.defaults.workload import Workload
from tests.proxy.libraries.flood import Flood
from tests.proxy.libraries.processes import OUTAGE_S, raise_priority
from tests.proxy.libraries.unknown_libraries import HueySchedule
from tests.support.eventually import HANG_S, eventually
from tests.support.steady import real_timeouts


class Fault(StrEnum):
    """The faults, in the order in which they happen."""

    PROXY_RESTART = "proxy-restart"
    OVERLOAD = "overload"
    ONE_NODE = "outage-with-one-node"
    NO_NODE = "outage-with-no-node"
    FROZEN_LEADER = "frozen-leader"
    LEADER_KILL = "leader-kill"
    DRAIN = "drain"


FAILOVERS = {Fault.FROZEN_LEADER, Fault.LEADER_KILL}
NODE_FAULTS = {*FAILOVERS, Fault.OVERLOAD, Fault.ONE_NODE, Fault.NO_NODE}
EARLIEST_ERROR_S = 2.5
"""The proxy waits at least this long in an outage, with each of these libraries."""

_CRASH = {Harm.EXITS, Harm.STRANDED, Harm.RERUN}
_HARM_ON_REDIS = {
    # arq exits at any error, and its running jobs stay locked for five minutes.
    ("arq", Fault.PROXY_RESTART): _CRASH,
    ("arq", Fault.OVERLOAD): _CRASH,
    ("arq", Fault.ONE_NODE): _CRASH,
    ("arq", Fault.NO_NODE): _CRASH,
    # It cancels its jobs at SIGTERM.
    ("arq", Fault.DRAIN): _CRASH,
    # After a disconnect, Celery redelivers its unacknowledged tasks, perhaps after an hour.
    ("celery", Fault.PROXY_RESTART): {Harm.STRANDED, Harm.RERUN},
    # SIGTERM can arrive just as one of these workers starts or finishes a job.
    ("celery", Fault.DRAIN): {Harm.RERUN},
    ("rq", Fault.DRAIN): {Harm.STRANDED},
}
"""The harm that the libraries can also do with Redis. Lost and duplicated jobs always fail,
except for those in `SharedFaults.given_up_jobs`."""
_BULLMQ_LOCK_S = 14
"""BullMQ renews a running job's lock when about 15 s are left."""
_QUEUES = {"queued", "waiting"}
_BURST_JOBS = 10
_OVERLOAD_S = 4.5
"""This is the longest time for which the proxy queues a write that has a timeout."""


class SharedFaults:
    """Injects the faults and keeps the results, by the library's name and the fault.

    Attributes:
        jobs: the jobs that were sent during a fault or just before it.
        calls: the same for the calls of a counting client.
        elements: how often each element of a counting client is stored, by name only.
        stalls: what a library has failed to do, by name only. Nothing waits for it afterwards.
        proxy_statuses: the exit status of each proxy that was stopped.
    """

    def __init__(self, cluster, proxy, applications, clients, subscribers):
        self.applications, self.clients, self.subscribers = applications, clients, subscribers
        self.huey_schedule = HueySchedule(applications.get("huey"))
        self.jobs, self.calls, self.elements, self.stalls = {}, defaultdict(list), {}, {}
        self.proxy_statuses = []
        self._cluster, self._proxy = cluster, proxy
        self._exits = defaultdict(list)
        self._places = {}
        self._fault = None

    def run(self):
        self._start_workers()
        self._wait_for_subscribers()
        for self._fault in Fault:
            print(time.strftime("%T"), self._fault)
            if self._fault is Fault.DRAIN:
                self._wait_for_all("finish its jobs", self._has_finished_jobs)
            else:
                self._cluster.wait_until_caught_up()
            for application in self.applications.values():
                # A default retry delay would end after the last node fault, and only cost time.
                application.workload.retry_s = 1 if self._fault in FAILOVERS else None
            with self._recording():
                self._start_long_jobs()
                self._inject()
        self._proxy.start()
        self._places = {name: each.stored_jobs() for name, each in self.applications.items()}
        with self._cluster.connect(self._cluster.leader()) as node:
            for name in self.clients:
                self.elements[name] = Counter(map(bytes.decode, node.call("LRANGE", name, 0, -1)))

    def unexcused_harm(self, name, fault):
        """Returns the numbers of the harmed jobs, or the workers' exit statuses, by harm."""
        places = self._places[name]
        harmed = verdict.harmed_jobs(self.applications[name].ledger, places)
        found = {harm: self.jobs[name, fault] & set(jobs) for harm, jobs in harmed.items()}
        if fault is Fault.DRAIN:  # the next worker would run these jobs
            found[Harm.STRANDED] -= {job for job in places if _QUEUES.issuperset(places[job])}
        found[Harm.LOST] -= self.given_up_jobs(name, fault)
        found[Harm.EXITS] = self._exits[name, fault]
        excused = self._excused_harm(name, fault)
        return {harm: each for harm, each in found.items() if each and harm not in excused}

    def given_up_jobs(self, name, fault):
        """Returns the jobs that Huey may lose, because it drops a task after any error.

        With Redis, it does the same. A failover must cause no such error.
        """
        if name != "huey" or (fault in FAILOVERS and not self._were_failovers_long()):
            return set()
        return self.applications[name].jobs_with("dropped") | self.huey_schedule.endangered_jobs()

    def _were_failovers_long(self):
        return self._longest_call_s(FAILOVERS) > EARLIEST_ERROR_S

    def _excused_harm(self, name, fault):
        """A busy machine can turn a failover into an outage, and make an outage much longer."""
        if name == "bullmq" and self._longest_call_s([fault]) > _BULLMQ_LOCK_S:
            return {Harm.RERUN}
        if fault in FAILOVERS and self._were_failovers_long():
            fault = Fault.ONE_NODE
        return _HARM_ON_REDIS.get((name, fault), set())

    def _longest_call_s(self, faults):
        calls = (call for name in self.clients for at in faults for call in self.calls[name, at])
        return max((call.seconds for call in calls), default=0)

    # ------------------------------------------------------------------ the faults

    def _inject(self):
        cluster = self._cluster
        leader = cluster.leader()
        match self._fault:
            case Fault.PROXY_RESTART:
                with self._under_load():
                    old = self._proxy.drain()
                    self._note_start_of_fault()
                    self._proxy.start()
                    self.proxy_statuses.append(old.wait(HANG_S))
            case Fault.OVERLOAD:
                self._cause_overload()
            case Fault.ONE_NODE:
                if "huey" in self.applications:
                    self.huey_schedule.send()
                self._cause_outage(cluster.followers(), survivor=leader)
                self._wait_for_all("run scheduled jobs", self._has_run_scheduled_jobs)
            case Fault.NO_NODE:
                self._cause_outage(cluster.nodes)
            case Fault.FROZEN_LEADER:
                with self._under_load(), cluster.paused(leader):
                    self._note_start_of_fault()
                    with real_timeouts():
                        eventually(lambda: cluster.leader() != leader, "another node leads")
                    self._wait_for_clients()
            case Fault.LEADER_KILL:
                with self._under_load():
                    cluster.kill(leader)
                    self._note_start_of_fault()
            case Fault.DRAIN:
                self._drain()
                return
        for _ in range(2):  # a worker that is about to exit may still run the first job
            self._run_new_jobs(Workload.send_job)
        self._wait_for_subscribers()

    def _cause_overload(self):
        with self._under_load(), Flood(self._cluster, self._proxy.address) as flood:
            flood.start()
            eventually(flood.has_filled_all_queues, "the proxy rejects writes early")
            self._note_start_of_fault()
            time.sleep(_OVERLOAD_S)

    def _cause_outage(self, nodes, survivor=None):
        with self._under_load():
            self._cluster.kill(*nodes)
            if survivor is not None:
                with self._cluster.connect(survivor) as node:
                    node.call("PING")  # the node has now seen its peers' connections close
                self.huey_schedule.note_known_outage()
            self._note_start_of_fault()
            time.sleep(OUTAGE_S)
            if survivor is not None:
                self.huey_schedule.note_restart()
            self._cluster.local.start()
            for node in nodes:  # or the outage could last until the libraries' leases expire
                raise_priority(self._cluster.local.pid(node))

    def _drain(self):
        """Stops the proxy together with all of its applications."""
        for subscriber in self.subscribers.values():
            subscriber.kill()
        with self._under_load():
            proxy = self._proxy.drain()
            for application in self.applications.values():
                for worker in application.workers:
                    worker.terminate()
            self._note_start_of_fault()
        for application in self.applications.values():
            application.workload.close()
        for client in self.clients.values():
            client.stop()
        self._wait_for_all("stop", lambda _, each: each.exited_workers() == each.workers)
        for name, application in self.applications.items():
            application.producer.wait(HANG_S)
            statuses = [worker.returncode for worker in application.workers]
            self._exits[name, self._fault] += filter(None, statuses)
        self.proxy_statuses.append(proxy.wait(HANG_S))

    # ------------------------------------------------------------------ the load

    def _start_workers(self):
        """Waits for a scheduled job too, because Sidekiq's scheduler dies if its start fails."""
        for application in self.applications.values():
            for _ in range(2 if application.library.concurrency == 1 else 1):
                application.start_worker()
        self._run_new_jobs(Workload.send_scheduled_job)

    @contextlib.contextmanager
    def _recording(self):
        """Assigns all jobs and calls since the previous fault to the current fault."""
        earlier = {name: set(each.workload.sent) for name, each in self.applications.items()}
        yield
        for name, application in self.applications.items():
            self.jobs[name, self._fault] = application.workload.sent - earlier[name]
        for name, client in self.clients.items():
            assigned = sum(len(self.calls[name, fault]) for fault in Fault)
            self.calls[name, self._fault] = client.calls[assigned:]

    def _start_long_jobs(self):
        """Starts jobs that succeed during the fault, fail during it, and outlast it."""
        fault, jobs = self._fault, {}
        for name, application in self.applications.items():
            jobs[name] = application.send_long_job(f"during-{fault}")
            if application.library.retries and fault in NODE_FAULTS:
                jobs[name] |= application.send_long_job(f"during-{fault}", fails_once=True)
            if application.library.concurrency > 1:
                jobs[name] |= application.send_long_job(f"after-{fault}")
        self._wait_for_all(
            "start long jobs",
            lambda name, each: jobs[name] <= each.jobs_with("started", "rejected", "dropped"),
        )

    @contextlib.contextmanager
    def _under_load(self):
        """Sends jobs until the fault in the context is over, and then ends the long jobs."""
        is_node_fault = self._fault in NODE_FAULTS
        self._wait_for_clients()
        with contextlib.ExitStack() as stack:
            for application in self.applications.values():
                application.workload.send(_BURST_JOBS, is_mixed=is_node_fault)
                if not is_node_fault:  # a node fault keeps the producer busy by itself
                    stack.enter_context(application.workload.sending_steadily(is_mixed=False))
            for client in self.clients.values():
                client.is_hurrying = True
            self._wait_for_clients()
            yield
            self._wait_for_clients()
        for application in self.applications.values():
            application.open_gate(f"after-{self._fault}")

    def _note_start_of_fault(self):
        for application in self.applications.values():
            application.open_gate(f"during-{self._fault}")
            if self._fault in NODE_FAULTS:
                application.workload.send(_BURST_JOBS, is_mixed=False)
        for client in self.clients.values():
            client.is_hurrying = False

    # ------------------------------------------------------------------ waiting

    def _run_new_jobs(self, send):
        """Waits until each library has run a job from `send`. Replaces exited workers."""
        probes = {}

        def has_run_new_job(name, application):
            for worker in application.exited_workers():
                self._exits[name, self._fault].append(worker.returncode)
                application.workers.remove(worker)
                application.start_worker()
                probes.pop(name, None)
            if name not in probes or probes[name] <= application.jobs_with("rejected", "dropped"):
                probes[name] = send(application.workload)
            return probes[name] <= application.jobs_with("ran")

        self._wait_for_all("run a new job", has_run_new_job)

    def _has_run_scheduled_jobs(self, name, application):
        """Huey's schedule must be empty before the next fault, which could interrupt a poll."""
        ended = application.jobs_with("ran", "rejected") | self.given_up_jobs(name, self._fault)
        return name != "huey" or self.huey_schedule.jobs <= ended

    def _wait_for_subscribers(self):
        message = f"after {self._fault or 'the start'}"
        self._wait_for_all(
            "subscribe",
            lambda _, each: each.has_given_up or each.receives(message),
            self.subscribers,
        )
        for name, subscriber in self.subscribers.items():
            if subscriber.has_given_up:
                self.stalls.setdefault(name, f"gave up ({self._fault})")

    def _has_finished_jobs(self, name, application):
        unfinished = application.jobs_with("accepted") - application.jobs_with("ran")
        unfinished -= self.given_up_jobs(name, Fault.ONE_NODE)
        return not any(
            jobs & unfinished and Harm.STRANDED not in self._excused_harm(name, fault)
            for (owner, fault), jobs in self.jobs.items()
            if owner == name
        )

    def _wait_for_clients(self):
        counts = {name: len(client.calls) for name, client in self.clients.items()}

        def has_written(name, client):  # the next call to end may have started earlier
            return any(call.answer == "OK" for call in client.calls[counts[name] + 1 :])

        self._wait_for_all("write", has_written, self.clients)

    def _wait_for_all(self, what, is_done, libraries=None):
        """Waits for each library. One that stalls must not fail the tests of the others."""
        libraries = self.applications if libraries is None else libraries
        waiting = libraries.keys() - self.stalls.keys()

        def are_all_done():
            waiting.difference_update([name for name in waiting if is_done(name, libraries[name])])
            return not waiting

        with contextlib.suppress(AssertionError):
            eventually(are_all_done, what)
        self.stalls |= dict.fromkeys(waiting, f"did not {what} ({self._fault})")
