"""Measures how long a `SET` through the proxy takes when the leader freezes.

    python -m benchmarks.speed.frozen_leader [--freezes 16] [--settle-s 6]
        [--against COMMIT|DIRECTORY]

Three nodes with default settings and a fourth host have a round trip of 1 ms between any two. Each
of the four hosts has a proxy, with one client that writes every 10 ms. So the fourth host is
equally far from all nodes, and the others each share a zone with one node.

The leader's process gets SIGSTOP for 2 s. Its connections stay open, so the followers have to wait
for their election timeout. Each client's slowest `SET` during a freeze is one sample. The proxies
then have `--settle-s` to choose their nodes again. If a `SET` fails, the run fails.
"""

import argparse
import contextlib
import socket
import statistics
import tempfile
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from benchmarks.harness.delay import Relay
from benchmarks.harness.jobs.programs import exit_if_impossible
from benchmarks.harness.jobs.rates.deployment import ROUND_TRIP_MS
from benchmarks.harness.jobs.servers import QuorateServers
from benchmarks.harness.networks.hosts import Host, Network
from benchmarks.harness.tables import format_table
from benchmarks.harness.turns import report
from benchmarks.harness.versions import program_of

FREEZE_S = 2.0
PAUSE_S = 0.01
EQUAL = "equally far from all nodes"
NEAR_FOLLOWER = "in a follower's zone"
NEAR_LEADER = "in the leader's zone"


def socket_path(host: Host) -> str:
    """Returns where a host's proxy can be reached from outside its network namespace."""
    return str(host.directory / "proxy.socket")


def slowest_set_ms(host: Host, seconds: float) -> float:
    slowest_s, end_s = 0.0, time.perf_counter() + seconds
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(socket_path(host))
        while (began_s := time.perf_counter()) < end_s:
            client.sendall(b"SET key value\r\n")
            if (reply := client.recv(1024)) != b"+OK\r\n":
                raise RuntimeError(f"SET has failed: {reply!r}")
            slowest_s = max(slowest_s, time.perf_counter() - began_s)
            time.sleep(PAUSE_S)
    return slowest_s * 1000


def measure(version: str, freezes: int, settle_s: float) -> dict[str, list[float]]:
    """Returns the samples in milliseconds, by the client's place."""
    samples_ms = defaultdict(list)
    with (
        tempfile.TemporaryDirectory() as directory,
        contextlib.closing(Network(4, Path(directory))) as network,
        ThreadPoolExecutor(len(network.hosts)) as threads,
    ):
        Relay(network, ROUND_TRIP_MS)
        program, servers = program_of(version), QuorateServers(network)
        for host in servers.hosts:
            host.node_program = program
        servers.start()
        for host in network.hosts:
            servers.start_proxy(f"--unix-socket={socket_path(host)}", program=program, host=host)
        write = partial(slowest_set_ms, seconds=settle_s + FREEZE_S)
        for number in range(1, freezes + 1):
            slowest_ms = threads.map(write, network.hosts)
            time.sleep(settle_s)
            leader = servers.leader()
            with servers.frozen(leader):
                time.sleep(FREEZE_S)
            places = {leader: NEAR_LEADER, servers.application_host: EQUAL}
            samples = dict(zip(network.hosts, slowest_ms, strict=True))
            for host, sample_ms in samples.items():
                samples_ms[places.get(host, NEAR_FOLLOWER)].append(sample_ms)
            report(f"{version}, freeze {number}: {max(samples.values()):.0f} ms")
    return samples_ms


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--freezes", type=int, default=16)
    parser.add_argument("--settle-s", type=float, default=6.0, help="the time between two freezes")
    parser.add_argument("--against", metavar="VERSION", help="a commit, or a checkout's directory")
    arguments = parser.parse_args()
    exit_if_impossible()
    versions = [".", *([arguments.against] if arguments.against else [])]
    results = [measure(each, arguments.freezes, arguments.settle_s) for each in versions]
    rows = (
        [
            place,
            *(
                " / ".join(f"{summary(result[place]):,.0f}" for result in results)
                for summary in (statistics.median, max)
            ),
        ]
        for place in (EQUAL, NEAR_FOLLOWER, NEAR_LEADER)
    )
    print(format_table(["the client is", "median, ms", "slowest, ms"], rows))


if __name__ == "__main__":
    main()
