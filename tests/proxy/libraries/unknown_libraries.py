"""The libraries in the shared faults for which the proxy has no rules: Huey and a subscriber."""

import os
from pathlib import Path

from benchmarks.harness.jobs.ledger import NO_JOB, now_s
from benchmarks.harness.jobs.programs import SEARCH_PATHS
from tests.proxy.libraries.processes import Processes
from tests.support.cluster import Connection

from quorate.protocol.addresses import parse_address

_CHANNEL = "room"
_DELAYS_S = [0.2 * step for step in range(1, 41)]


class Subscriber(Processes):
    """Runs `subscriber.js`."""

    def __init__(self, _name, directory, address):
        super().__init__(directory, os.environ | SEARCH_PATHS)
        self._address = address
        program = Path(__file__).with_name("subscriber.js")
        self._process = self.spawn("subscriber", "node", program, address, _CHANNEL)

    @property
    def has_given_up(self):
        return self._process.poll() is not None

    def receives(self, message):
        """Publishes the message, and returns whether this or an earlier copy has arrived."""
        with Connection(tuple(parse_address(self._address))) as publisher:
            publisher.call("PUBLISH", _CHANNEL, message)
        return f"received {message}." in self.log("subscriber")


class HueySchedule:
    """Tasks that become due one after another, before and during an outage.

    Huey's poll removes the due tasks with a script. If the script gets `UNKNOWN` and is executed
    later, these tasks are lost. That can happen to a poll that is in flight when the outage starts
    or ends, but must not happen to a poll in between.
    """

    def __init__(self, application):
        self._application = application
        self._delays_s = {}
        self._start_s = self._restart_s = float("inf")

    def send(self):
        for delay_s in _DELAYS_S:
            (job,) = self._application.workload.send_job(delay_s=delay_s, work_s=0)
            self._delays_s[job] = delay_s

    @property
    def jobs(self):
        return set(self._delays_s)

    def note_known_outage(self):
        self._start_s = now_s()

    def note_restart(self):
        self._restart_s = now_s()

    def polls_in_doubt(self):
        """Returns the polls that started and ended within the outage, and got `UNKNOWN`."""
        return [
            (start_s, end_s)
            for start_s, end_s in self._doubts()
            if self._start_s < start_s and end_s < self._restart_s
        ]

    def endangered_jobs(self):
        """Returns the jobs that were due at a poll whose outcome is unknown."""
        latest_s = max((start_s for start_s, _ in self._doubts()), default=0)
        calls = self._application.ledger.lines("called")
        return {
            job
            for job, delay_s in self._delays_s.items()
            if job in calls and calls[job][0].time_s + delay_s < latest_s
        }

    def _doubts(self):
        lines = self._application.ledger.lines("doubted").get(NO_JOB, ())
        return [(float(line.detail), line.time_s) for line in lines]
