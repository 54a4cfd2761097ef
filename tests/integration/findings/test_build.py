"""A node that other machines can reach does not run interpreted unnoticed."""

import os

import pytest
from tests.integration.findings.observer import Observer
from tests.support.eventually import eventually

pytestmark = pytest.mark.machines

AT_THE_START = "WARNING the core is interpreted"


def test_an_interpreted_node_beyond_loopback(new_network):
    (host,) = new_network(1).hosts
    server, interpreted = "127.0.0.1:18401", {**os.environ, "QUORATE_COMPILE": "0"}
    options = ("--initialize=c", f"--member=1=127.0.0.1:18501,{server}")
    node = host.serve(*options, "--listen-client=0.0.0.0:18401", env=interpreted)
    observer = Observer(server, lambda: host.log)
    observer.run = lambda *words, text="": host.quorate(*words, f"--servers={server}", stdin=text)
    assert "`QUORATE_COMPILE=1 pip install " in observer.sees("core-interpreted")
    assert AT_THE_START in host.log
    assert observer.run("upgrade", "--check", "--node=1", "--wait=30").returncode == 0
    assert observer.run("explain").returncode == 0
    node.terminate()
    node.wait()
    host.serve(*options, env=interpreted)
    eventually(lambda: host.log.count(" serves clients on ") == 2, "the node has started again")
    observer.sees_end("core-interpreted")
    assert host.log.count(AT_THE_START) == 1
