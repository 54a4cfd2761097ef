"""Measures the time from `kill -9` of an idle cluster's leader to the next acknowledged write.

A new client tries one write every `PROBE_INTERVAL_S`, on the remaining nodes in turn, while earlier
clients keep waiting. So the result does not depend on the timeouts of a client library, nor on
whether a system holds, refuses or loses a write during an election.
"""

import itertools
import json
import subprocess
import time
from collections.abc import Sequence

from benchmarks.harness.systems.load import Load, LoadError, generator_command
from benchmarks.harness.systems.system import System

PROBE_INTERVAL_S = 0.01
MAX_WAITING_PROBES = 200
TIMEOUT_S = 60.0


def measure_outage_s(system: System) -> float:
    """Kills the leader of a filled system, and starts that node again after the measurement."""
    system.find_leader()
    leader, *others = system.servers
    commands = [
        [*generator_command(system.protocol, [server], Load("SET", 1)), "--operations=1"]
        for server in others
    ]
    killed_s = time.clock_gettime(time.CLOCK_MONOTONIC)  # the clock of the load generator
    with system.killed(leader):
        return _first_acknowledgement_s(commands) - killed_s


def _first_acknowledgement_s(commands: Sequence[Sequence[str]]) -> float:
    probes: list[subprocess.Popen[bytes]] = []
    deadline = time.perf_counter() + TIMEOUT_S
    turns = itertools.cycle(commands)
    try:
        while time.perf_counter() < deadline:
            probes.append(
                subprocess.Popen(next(turns), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
            )
            time.sleep(PROBE_INTERVAL_S)
            if succeeded := [probe for probe in probes if probe.poll() == 0]:
                return min(json.load(probe.stdout)["ended_s"] for probe in succeeded)
            if len(probes) == MAX_WAITING_PROBES:
                _end(probes.pop(0))
    finally:
        for probe in probes:
            _end(probe)
    raise LoadError(f"no write is acknowledged within {TIMEOUT_S:g} s after the kill")


def _end(probe: subprocess.Popen[bytes]) -> None:
    probe.kill()
    probe.communicate()
