"""Measures large commands, transactions and scripts, on three nodes and on one Redis server.

    python -m benchmarks.sizes.long_commands [--scale 1] [--memory-mib 2048] [WORD...]

It runs the cases of `long_command_cases` that have one of the words in their name, or all, at a
usual size and at ten times that, and prints a table in Markdown. Each group of cases gets a new
cluster with default settings, and `prlimit` caps the memory of each node.

A time ends with the last byte of the reply. Memory, pauses and elections count until all nodes have
applied the commands. A pause of an event loop (see `watched_server`) is given in real time, and as
the CPU time that the node used in it: in the rest it waited for a processor or the disk.
"""

import argparse
import asyncio
import contextlib
import re
import socket
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import hiredis
from benchmarks.harness.cluster_watch import WATCHED_SERVER
from benchmarks.harness.long_command_cases import GROUPS, MIB, Case, Group, Words
from benchmarks.harness.systems.other_systems import Redis
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.systems.system import System

from quorate.protocol.addresses import parse_address
from quorate.protocol.status import NodeStatus
from quorate.wire.resp_client import encode_commands

TIMEOUT_S = 60.0
LOADED_AT_ONCE_BYTES = MIB
_POLL_S = 0.05
_END = b"the end of the replies"
_HEADINGS = (
    *("case", "large n", "ms", "Redis, ms", "growth", "Redis's growth", "peak MiB"),
    *("longest pause, ms", "CPU time in it, ms", "elections", "replies"),
)


class Answer(NamedTuple):
    """The replies to a case; with a `trouble`, there may be none."""

    seconds: float
    replies: list[object]
    trouble: str = ""


class Result(NamedTuple):
    """A case at one size. Memory and pauses are the greatest of all nodes."""

    seconds: float
    redis_seconds: float
    peak_mib: float
    pause_s: float
    pause_work_s: float
    elections: int
    verdict: str


# --------------------------------------------------------------------- the client


def ask(system: System, commands: Iterable[Words]) -> Answer:
    """Sends all commands, and then reads. The replies are parsed after the time was taken."""
    request = encode_commands(map(tuple, (*commands, [b"ECHO", _END])))
    reader, chunks, tail = hiredis.Reader(), [], b""
    with socket.create_connection(parse_address(system.servers[0]), TIMEOUT_S) as connection:
        begun = time.perf_counter()
        try:
            connection.sendall(request)
            while not tail.endswith(_END + b"\r\n"):
                chunks.append(chunk := connection.recv(MIB))
                if not chunk:
                    raise ConnectionError("the connection ended")
                tail = tail[-64:] + chunk[-64:]
        except OSError as error:
            return Answer(time.perf_counter() - begun, [], str(error))
        seconds = time.perf_counter() - begun
    replies = []
    for chunk in chunks:
        reader.feed(chunk)
        while (reply := reader.gets()) is not False:
            replies.append(reply)
    errors = (reply for reply in replies if isinstance(reply, hiredis.ReplyError))
    return Answer(seconds, replies[:-1], str(next(errors, "")))


def load(systems: Iterable[System], commands: Iterable[Words]) -> None:
    for part in _parts(commands):
        for system in systems:
            if trouble := ask(system, part).trouble:
                sys.exit(f"{system.name} does not take the data: {trouble}")


def _parts(commands: Iterable[Words]) -> Iterator[list[Words]]:
    part, size = [], 0
    for words in commands:
        part.append(words)
        size += sum(map(len, words))
        if size >= LOADED_AT_ONCE_BYTES:
            yield part
            part, size = [], 0
    yield part


# --------------------------------------------------------------------- the nodes


def settle(cluster: Quorate) -> list[NodeStatus]:
    """Waits until all nodes that run have applied the log, and none takes a snapshot."""
    deadline = time.perf_counter() + TIMEOUT_S
    while True:
        statuses = asyncio.run(cluster.statuses())
        last = max((status.last_index for status in statuses), default=0)
        idle = [s for s in statuses if s.last_applied == last and s.snapshot_taking is None]
        if len(idle) == len(cluster.pids) or time.perf_counter() > deadline:
            return statuses
        time.sleep(_POLL_S)


def reset_peak(pid: int) -> None:
    Path(f"/proc/{pid}/clear_refs").write_text("5")


def peak_mib(pid: int) -> float:
    found = re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    return int(found[1]) / 1024 if found else 0.0


def measure(cluster: Quorate, redis: Redis, case: Case, n: int) -> Result:
    commands = list(case.commands(n))
    expected = ask(redis, commands)
    term = max(status.term for status in settle(cluster))
    cluster.find_leader()
    for pid in (pids := cluster.pids):
        reset_peak(pid)
    begun = time.perf_counter()
    answer = ask(cluster, commands)
    statuses = settle(cluster)
    stalls = [stall for stall in cluster.stalls() if stall.end > begun]
    return Result(
        seconds=answer.seconds,
        redis_seconds=expected.seconds,
        peak_mib=max(map(peak_mib, cluster.pids), default=0),
        pause_s=max((stall.seconds for stall in stalls), default=0),
        pause_work_s=max((min(stall.work, stall.seconds) for stall in stalls), default=0),
        elections=max((status.term for status in statuses), default=term) - term,
        verdict=_judge(case, answer, expected) if cluster.pids == pids else "**a node ended**",
    )


def _judge(case: Case, answer: Answer, expected: Answer) -> str:
    if answer.trouble:
        return f"`{answer.trouble[:50].strip()}`"
    if expected.trouble:
        return "none of Redis"
    ours, theirs = (list(map(case.compared, each.replies)) for each in (answer, expected))
    return "equal" if ours == theirs else "**differ**"


def run(group: Group, n: int, directory: Path, memory_mib: int) -> Iterator[Result]:
    """Yields the result of each case. After one that has ended a node, it begins anew."""
    program = ("prlimit", f"--data={memory_mib * MIB}", *WATCHED_SERVER)
    waiting = list(group.cases)
    while waiting:
        with (
            Quorate(directory / "quorate", program=program) as cluster,
            Redis(directory / "redis") as redis,
        ):
            load((cluster, redis), group.data(n))
            while waiting and len(cluster.pids) == len(cluster.servers):
                case = waiting.pop(0)
                result = measure(cluster, redis, case, n)
                print(f"{case.name}, n = {n:,}: {result}", file=sys.stderr)
                yield result
                for system in (cluster, redis):
                    with contextlib.suppress(ConnectionError):  # a node has ended
                        ask(system, [[b"DEL", b"out"]])


# --------------------------------------------------------------------- the table


def _milliseconds(*seconds: float) -> str:
    return " / ".join(f"{each * 1000:,.{1 if 0 < each < 0.01 else 0}f}" for each in seconds)


def _growth(usual: float, large: float) -> str:
    return f"{large / usual:.1f}" if usual and large else "-"


def row(case: Case, size: str, usual: Result, large: Result) -> list[str]:
    return [
        case.name,
        size,
        _milliseconds(usual.seconds, large.seconds),
        _milliseconds(usual.redis_seconds, large.redis_seconds),
        _growth(usual.seconds, large.seconds),
        _growth(usual.redis_seconds, large.redis_seconds),
        f"{usual.peak_mib:,.0f} / {large.peak_mib:,.0f}",
        _milliseconds(usual.pause_s, large.pause_s),
        _milliseconds(usual.pause_work_s, large.pause_work_s),
        str(usual.elections + large.elections),
        " / ".join(dict.fromkeys((usual.verdict, large.verdict))),
    ]


def print_row(cells: Iterable[str]) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("words", nargs="*", metavar="WORD", help="in the names of the cases")
    parser.add_argument("--scale", type=float, default=1.0, help="a factor for all sizes")
    parser.add_argument("--memory-mib", type=int, default=2048, help="of each node")
    options = parser.parse_args()
    words = [word.lower() for word in options.words] or [""]
    print("Two figures in a cell are for a tenth of n, and for n.\n")
    print_row(_HEADINGS)
    print("|---" * len(_HEADINGS) + "|")
    with tempfile.TemporaryDirectory() as directory:
        for group in GROUPS:
            cases = [case for case in group.cases if any(w in case.name.lower() for w in words)]
            n = max(100, round(group.size * options.scale))
            usual, large = (
                list(run(group._replace(cases=cases), size, Path(directory), options.memory_mib))
                for size in (n // 10, n)
            )
            for case, *results in zip(cases, usual, large, strict=True):
                print_row(row(case, f"{n:,} {group.unit}", *results))


if __name__ == "__main__":
    main()
