"""Counts the messages that subscribers lose when servers fail, beside Redis with Sentinel.

    python -m benchmarks.speed.message_faults [--systems quorate redis] [--faults FAULT ...]
        [--proxy VERSION] [--nodes VERSION]

One publisher sends 1,000 numbered messages a second, and never retries one. Subscribers of
redis-py, ioredis and node-redis receive them, with default settings. They use one proxy for
Quorate, and their own support for Sentinel for Redis. Each fault gets new servers:

* `kill` and `freeze`: the server that has the subscribers gets SIGKILL or SIGSTOP, for 6 s.
* `outage`: all servers are killed, and start again after 10 s.
* `restart`: each server gets SIGTERM and starts again. Quorate waits for `quorate upgrade --check`
  before each node, and Redis moves its master away with `SENTINEL FAILOVER`.

A message is *lost* if its `PUBLISH` was acknowledged and the subscriber never received it. An
acknowledged message is *reordered* if it arrived after a later one. The exit status is 1 if any
count of Quorate is not zero. A run takes three to four minutes, and the logs stay in `--directory`.
"""

import argparse
import contextlib
import itertools
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks.harness.jobs.programs import PYTHON, ROOT, SEARCH_PATHS, exit_if_impossible
from benchmarks.harness.jobs.servers import PROXY, QuorateServers, RedisServers, Servers, wait_for
from benchmarks.harness.networks.hosts import Host, Network
from benchmarks.harness.tables import format_table
from benchmarks.harness.turns import OUTPUT, report
from benchmarks.harness.versions import program_of

from quorate.cli.up.cluster import QUORATE

_REDIS_PY = (*PYTHON, "benchmarks.harness.messages.redis_py")
_NODE = ("node", ROOT / "benchmarks/harness/messages/subscriber.js")
SUBSCRIBERS = {
    "redis-py": (*_REDIS_PY, "subscribe"),
    "ioredis": (*_NODE, "ioredis"),
    "node-redis": (*_NODE, "node-redis"),
}
SYSTEMS = {"quorate": QuorateServers, "redis": RedisServers}
FAULT_S = 6.0
OUTAGE_S = 10.0
MESSAGES_BEFORE = 1_000
MESSAGES_AFTER = 4_000
LATE_S = 5.0
"""How long a subscriber may take for the last message."""


class Harm(NamedTuple):
    """What one subscriber has suffered."""

    lost: int
    repeated: int
    reordered: int
    disconnects: int


class Outcome(NamedTuple):
    acknowledged: int
    harm: dict[str, Harm]


def count_harm(acknowledged: Sequence[str], lines: Sequence[str]) -> Harm:
    """Compares the publisher's output with a subscriber's.

    A `PUBLISH` that failed may take effect at any time or never, so it can only be repeated.
    """
    received = [int(line) for line in lines if line.isdigit()]
    expected = set(map(int, acknowledged))
    arrivals = [number for number in dict.fromkeys(received) if number in expected]
    highest = itertools.accumulate(arrivals, max)
    return Harm(
        lost=len(expected) - len(arrivals),
        repeated=len(received) - len(set(received)),
        reordered=sum(number < most for number, most in zip(arrivals, highest, strict=True)),
        disconnects=lines.count("disconnected"),
    )


def subscribers_host(servers: Servers) -> Host:
    def subscribers(host: Host) -> int:
        return len(servers.ask(host, "CLIENT", "LIST", "TYPE", "pubsub").splitlines())

    return max(servers.hosts, key=subscribers)


def kill(servers: Servers) -> None:
    with servers.killed(subscribers_host(servers)):
        time.sleep(FAULT_S)


def freeze(servers: Servers) -> None:
    with servers.frozen(subscribers_host(servers)):
        time.sleep(FAULT_S)


def cause_outage(servers: Servers) -> None:
    with servers.all_killed():
        time.sleep(OUTAGE_S)


def restart(servers: Servers) -> None:
    """The subscribers' server comes last, so that Redis needs only one failover."""
    last = subscribers_host(servers)
    for host in sorted(servers.hosts, key=lambda host: host is last):
        servers.restart_as_planned(host)


FAULTS = {"kill": kill, "freeze": freeze, "outage": cause_outage, "restart": restart}


class Client:
    """A process on the application's host, which prints to a file."""

    def __init__(self, name: str, command: Sequence[object], servers: Servers) -> None:
        host = servers.application_host
        is_proxied = isinstance(servers, QuorateServers)
        target = ("proxy", PROXY) if is_proxied else ("Sentinel", *servers.sentinels)
        self._path = host.directory / f"{name}.out"
        with self._path.open("wb") as output, self._path.with_suffix(".log").open("wb") as log:
            pipes = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": log}
            self.process = host.start(*command, *target, env=os.environ | SEARCH_PATHS, **pipes)

    def lines(self) -> list[str]:
        """Returns the complete lines so far."""
        return self._path.read_text().split("\n")[:-1]


def run_trial(servers: Servers, fault: Callable[[Servers], None]) -> Outcome:
    subscribers = {name: Client(name, command, servers) for name, command in SUBSCRIBERS.items()}
    wait_for(lambda: all(each.lines() for each in subscribers.values()), "the subscriptions")
    publisher = Client("publisher", (*_REDIS_PY, "publish"), servers)
    wait_for(lambda: len(publisher.lines()) >= MESSAGES_BEFORE, "the first messages")
    fault(servers)
    goal = len(publisher.lines()) + MESSAGES_AFTER
    wait_for(lambda: len(publisher.lines()) >= goal, "the messages after the fault")
    publisher.process.kill()
    publisher.process.wait()
    acknowledged, deadline_s = publisher.lines(), time.perf_counter() + LATE_S
    wait_for(
        lambda: (
            time.perf_counter() > deadline_s
            or all(acknowledged[-1] in each.lines() for each in subscribers.values())
        ),
        "the last message",
    )
    harm = {name: count_harm(acknowledged, each.lines()) for name, each in subscribers.items()}
    return Outcome(len(acknowledged), harm)


def measure(system: str, fault: str, arguments: argparse.Namespace) -> Outcome:
    directory = arguments.directory.absolute() / f"{system}-{fault}"
    shutil.rmtree(directory, ignore_errors=True)
    with contextlib.closing(Network(4, directory)) as network:
        servers = SYSTEMS[system](network)
        for host in servers.hosts:
            host.node_program = arguments.nodes
        servers.start()
        if isinstance(servers, QuorateServers):
            servers.start_proxy(program=arguments.proxy)
        outcome = run_trial(servers, FAULTS[fault])
    report(f"{system}, {fault}: {outcome}")
    return outcome


def format_row(fault: str, library: str, outcomes: Sequence[Outcome]) -> list[str]:
    columns = zip(*((each.acknowledged, *each.harm[library]) for each in outcomes), strict=True)
    return [f"{fault}, {library}", *(" / ".join(f"{n:,}" for n in cell) for cell in columns)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS))
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS))
    parser.add_argument("--proxy", type=program_of, default=QUORATE, help="a commit or a checkout")
    parser.add_argument("--nodes", type=program_of, default=QUORATE, help="a commit or a checkout")
    parser.add_argument("--directory", type=Path, default=OUTPUT / "run/message-faults")
    arguments = parser.parse_args()
    exit_if_impossible()
    results = {
        system: {fault: measure(system, fault, arguments) for fault in arguments.faults}
        for system in arguments.systems
    }
    title = " / ".join(SYSTEMS[system].name for system in results)
    rows = (
        format_row(fault, library, [outcomes[fault] for outcomes in results.values()])
        for fault in arguments.faults
        for library in SUBSCRIBERS
    )
    print(format_table([title, "acknowledged", *Harm._fields], rows))
    ours = results.get("quorate", {}).values()
    sys.exit(int(any(any(harm) for outcome in ours for harm in outcome.harm.values())))


if __name__ == "__main__":
    main()
