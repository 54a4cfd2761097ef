"""Adds the same round-trip time between all hosts of a network, and measures the result.

Many kernels are built without `netem`, and `Host.lengthen_line` relays packets in Python, which
would compete with the servers for the CPU. So a small relay in C (`delay.c`) replaces the switch.
"""

import contextlib
import functools
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from benchmarks.harness.networks.hosts import Network
from benchmarks.harness.systems.load import compile_c
from benchmarks.harness.systems.system import find_program, process_cpu_s

_PING_INTERVAL_S = 0.02


def find_ping() -> str:
    return find_program(["ping"], "apt-get install iputils-ping")


class Relay:
    """Delays all packets between the hosts, until the network is closed."""

    def __init__(self, network: Network, round_trip_ms: float) -> None:
        self._hosts = network.hosts
        network.switch.configure("ip link delete switch")
        one_way_us = round(round_trip_ms * 1000 / 2)
        relay = network.switch.start(_compile_relay(), one_way_us, stdout=subprocess.PIPE)
        assert relay.stdout.readline() == b"ready\n"
        self._pid = relay.pid
        # A real network does not wait for a free core. Only root may ask for this priority.
        with contextlib.suppress(PermissionError):
            os.sched_setscheduler(relay.pid, os.SCHED_FIFO, os.sched_param(1))

    @property
    def cpu_s(self) -> float:
        """The relay's CPU time so far, which includes the kernel's work to deliver packets."""
        return process_cpu_s(self._pid)

    @contextlib.contextmanager
    def pinging(self, round_trips_ms: list[float]) -> Iterator[None]:
        """Pings the first host from the last, and adds the results to the list at the end."""
        command = (find_ping(), "-n", "-i", _PING_INTERVAL_S, self._hosts[0].address)
        with self._hosts[-1].start(*command, stdout=subprocess.PIPE, text=True) as ping:
            try:
                # The header and the first reply, which may have waited for ARP, are skipped.
                *_, output = (ping.stdout.readline() for _ in range(3))
                yield
            finally:
                ping.send_signal(signal.SIGINT)
            output += ping.stdout.read()
        round_trips_ms += map(float, re.findall(r"=([\d.]+) ms", output))


@functools.cache
def _compile_relay() -> Path:
    return compile_c("delay", Path(__file__).with_name("delay.c"))
