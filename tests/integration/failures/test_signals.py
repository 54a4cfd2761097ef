"""Signals to a node, and the end of its standard input."""

import os
import signal
import subprocess
import sys

import pytest
from tests.support.eventually import HANG_S, eventually
from tests.support.running import QUORATE
from tests.support.soak import first_in_ci

from quorate.client.clerk.blocking import Clerk
from quorate.runtime.net.local_ports import LOOPBACK, free_ports

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.fresh_processes]


@pytest.mark.parametrize("nodes", first_in_ci(3, 1))
def test_signals_that_end_nothing(machines, nodes):
    first, *_ = founders = machines.found(nodes)
    logged = (
        *(signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2),
        *(signal.SIGALRM, signal.SIGVTALRM, signal.SIGPROF, signal.SIGIO),
    )
    for number in (*logged, signal.SIGPIPE, signal.SIGXFSZ):
        for machine in founders:
            machine.signal(number)
    expected = [f"INFO {number.name}: ignored" for number in logged]
    eventually(lambda: all(text in first.log for text in expected), "it logs the signals")
    machines.wait_until_serving(founders)
    assert machines.running == founders


@pytest.mark.parametrize(
    "number",
    [
        *(signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGXCPU),
        *([signal.SIGPWR] if sys.platform == "linux" else []),
    ],
)
def test_signals_that_stop_a_node(machines, number):
    (machine,) = machines.found(1)
    machine.signal(number)
    assert machine.wait() == 0
    assert machine.log.endswith("INFO node 1 has stopped\n")


def test_nonblocking_standard_input(tmp_path):
    """Another process with the same standard input may make it non-blocking."""
    client, peer = free_ports(2)
    read_end, write_end = os.pipe()
    os.set_blocking(read_end, False)
    with (tmp_path / "log").open("wb") as log:
        node = subprocess.Popen(
            [
                *(*QUORATE, "serve", "--id=1", "--initialize=c", "--stop-with-stdin"),
                *(
                    f"--data-dir={tmp_path / 'data'}",
                    f"--member=1={LOOPBACK}:{peer},{LOOPBACK}:{client}",
                ),
            ],
            stdin=read_end,
            stderr=log,
        )
    try:
        with Clerk(f"{LOOPBACK}:{client}") as clerk:
            clerk.put("k", "v", timeout=HANG_S)
        assert node.poll() is None
        os.close(write_end)
        assert node.wait(HANG_S) == 0
    finally:
        node.kill()
        os.close(read_end)
    assert "Traceback" not in (tmp_path / "log").read_text()
