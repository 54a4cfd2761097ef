"""Measures the commands per second and the latency of a replicated class, beside PySyncObj.

    python -m benchmarks.speed.embedding [--callers 1 50] [--rounds 5] [--seconds 1] [--on-follower]

Each system runs in three processes, and the callers are threads or asyncio tasks in the process of
the leader. A caller stores 100 bytes under one of 1,000 keys, waits for the result, and repeats.

Quorate has its default settings, and syncs each command on a majority of the disks. PySyncObj has a
journal that it never syncs. It is measured with its default settings, and with the fastest ones
that we found (`harness/embedding/pysyncobj_member.py`). With those it polls while it is idle, so
the systems never run at the same time.

The CPU time is that of all three processes for one command.
The ratio is the geometric mean over the rounds, with its 95% interval. Above 1, Quorate is ahead.
"""

import argparse
import contextlib
import itertools
import json
import shutil
import statistics
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from benchmarks.harness.turns import format_ratio

from quorate.runtime.net.local_ports import free_ports

PEERS_PYTHON = Path("build/peers-venv/bin/python")
QUORATE = (sys.executable, "quorate_member", "default")
PEERS = [(str(PEERS_PYTHON), "pysyncobj_member", settings) for settings in ("tuned", "default")]
STYLES = ("blocking", "asyncio")
DIRECTORY = Path("build/run/embedding")
WARM_UP_S = 0.3
HEADER = """\
| commands per second | Quorate | PySyncObj, tuned | PySyncObj, defaults |
|---|---|---|---|"""

Member = subprocess.Popen[str]
Figures = dict[str, float]
System = tuple[str, str, str]  # the interpreter, the module and the name of its settings


def ask(member: Member, *request: object) -> Figures:
    """Sends a request to `benchmarks.harness.embedding.member`, and returns its answer."""
    assert member.stdin is not None
    assert member.stdout is not None
    print(json.dumps(request), file=member.stdin, flush=True)
    answer: Figures = json.loads(member.stdout.readline())
    return answer


@contextlib.contextmanager
def started(system: System, style: str, callers: int) -> Iterator[list[Member]]:
    python, module, settings = system
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    DIRECTORY.mkdir(parents=True)
    addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    command = [python, "-m", f"benchmarks.harness.embedding.{module}", settings, style]
    with contextlib.ExitStack() as stack:
        members = []
        for node in "123":
            member = subprocess.Popen(
                [*command, str(callers), str(DIRECTORY), node, *addresses],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
            members.append(stack.enter_context(member))
            stack.callback(member.kill)
        yield members


def processor_s(members: list[Member]) -> float:
    return sum(ask(member, "state")["processor_s"] for member in members)


def take_turn(system: System, style: str, callers: int, arguments: argparse.Namespace) -> Figures:
    """Starts a cluster, and measures it."""
    with started(system, style, callers) as members:
        processor_s(members)  # waits until all know a leader
        caller = next(
            member
            for member in itertools.cycle(members)
            if ask(member, "state")["leads"] != arguments.on_follower
        )
        ask(caller, "load", callers, WARM_UP_S)
        before_s = processor_s(members)
        turn = ask(caller, "load", callers, arguments.seconds)
        turn["processor_us"] = (processor_s(members) - before_s) / turn["count"] * 1e6
        return turn


def print_rows(style: str, callers: int, systems: list[list[Figures]]) -> None:
    def medians(figure: str, form: str) -> list[str]:
        return [format(statistics.median(turn[figure] for turn in each), form) for each in systems]

    name = f"{callers} {'thread' if style == 'blocking' else 'task'}{'s' if callers > 1 else ''}"
    ours, *peers = ([turn["rate"] for turn in turns] for turns in systems)
    for cells in (
        (name, *medians("rate", ",.0f")),
        (f"{name}: ratio", "", *(format_ratio(ours, theirs) for theirs in peers)),
        (f"{name}: p50, ms", *medians("median_ms", ".1f")),
        (f"{name}: p99, ms", *medians("p99_ms", ".1f")),
        (f"{name}: CPU time, µs", *medians("processor_us", ",.0f")),
    ):
        print(f"| {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--callers", type=int, nargs="+", default=[1, 50])
    parser.add_argument("--styles", nargs="+", choices=STYLES, default=STYLES)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1, help="duration of each turn")
    parser.add_argument("--on-follower", action="store_true", help="call on a follower")
    arguments = parser.parse_args()
    if arguments.rounds < 2:
        parser.error("an interval needs at least two --rounds")
    if not PEERS_PYTHON.exists():
        sys.exit("PySyncObj is not installed: `make build/peers-venv/.installed` installs it")
    print(f"{arguments.rounds} rounds with turns of {arguments.seconds:g} s\n\n{HEADER}")
    for style, callers in itertools.product(arguments.styles, arguments.callers):
        turns: dict[System, list[Figures]] = {system: [] for system in (QUORATE, *PEERS)}
        for number in range(arguments.rounds):
            for system in list(turns)[:: -1 if number % 2 else 1]:
                turns[system].append(take_turn(system, style, callers, arguments))
        print_rows(style, callers, [*turns.values()])


if __name__ == "__main__":
    main()
