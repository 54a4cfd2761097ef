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
import shutil
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from benchmarks.harness.jobs.programs import exit_if_impossible
from benchmarks.harness.jobs.servers import PROXY, QuorateServers, RedisServers, Servers
from benchmarks.harness.messages.numbered import SUBSCRIBERS, Harm, NumberedMessages, Outcome
from benchmarks.harness.networks.hosts import Host, Network
from benchmarks.harness.tables import format_table
from benchmarks.harness.turns import OUTPUT, report
from benchmarks.harness.versions import program_of

from quorate.cli.up.cluster import QUORATE

SYSTEMS = {"quorate": QuorateServers, "redis": RedisServers}
FAULT_S = 6.0
OUTAGE_S = 10.0
MESSAGES_BEFORE = 1_000
MESSAGES_AFTER = 4_000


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


def run_trial(servers: Servers, fault: Callable[[Servers], None]) -> Outcome:
    host, is_proxied = servers.application_host, isinstance(servers, QuorateServers)
    target = ("proxy", PROXY) if is_proxied else ("Sentinel", *servers.sentinels)
    with contextlib.closing(NumberedMessages(host.directory, target, host.start)) as messages:
        messages.wait_for_more(MESSAGES_BEFORE)
        fault(servers)
        messages.wait_for_more(MESSAGES_AFTER)
        return messages.finish()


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
