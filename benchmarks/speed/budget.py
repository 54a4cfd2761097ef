"""Measures how the leader's time is spent, in microseconds per operation, and its system calls.

    python -m benchmarks.budget [--seconds 5] [--only LOAD ...]

py-spy samples the leader's stack under load (`make bench` installs it). Each sample belongs to the
first stage of `STAGES` that has a function in the stack. Waiting for the disk counts, idle time
does not. The remaining time is that of the event loop, which polls and reads from sockets.

The nodes run interpreted, because py-spy does not see compiled functions; `perf record` does.
"""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

from benchmarks.harness.systems.load import Load, Sample, fill, run_load
from benchmarks.harness.systems.quorate import Quorate

LOADS = {
    "SET, 1 connection": Load("SET", 1),
    "SET, 50 connections": Load("SET", 50),
    "SET, 200 connections": Load("SET", 200),
    "SET, 50 connections, pipelines of 16": Load("SET", 50, pipeline=16),
    "GET, 50 connections": Load("GET", 50),
}
STAGES = {
    "parse requests": "RequestParser.receive",
    "interpret requests": "ClientProtocol.buffer_updated",
    "propose, encode": "Replica.propose",
    "send to followers": "PeerLinks.send",
    "write the log": "DirectoryFile.write_at",
    "sync the log": "DirectoryFile.sync",
    "frame log records": "LogWriter.write",
    "receive from followers": "PeerProtocol.data_received",
    "apply": "ReplicatedState.apply",
    "answer reads": "Gateway._answer_read",
    "collect replies": "Gateway.advance",
    "send replies": "Clients.carry_out",
    "rest of Raft": "Raft.",
    "rest of the turn": "Driver.",
}
OTHER_STAGE = "event loop, reading"
SAMPLES_PER_SECOND = 500
_PY_SPY = Path("build/peers-venv/bin/py-spy")
_FIRST_S = 0.2
_OTHER_THREADS = ("Thread._bootstrap", "_stop_when_stdin_closes")


def stage_of(frames: list[str]) -> str:
    """Returns the first stage of `STAGES` that has a function in the stack."""
    for stage, part in STAGES.items():
        if any(frame.startswith(part) for frame in frames):
            return stage
    return OTHER_STAGE


def count_stages(stacks: Iterable[str]) -> Counter[str]:
    """Counts the samples of each stage, from py-spy's lines `outermost;...;innermost count`."""
    counts: Counter[str] = Counter()
    for line in stacks:
        stack, _, count = line.rpartition(" ")
        frames = stack.split(";")
        if not any(frame.startswith(_OTHER_THREADS) for frame in frames):
            counts[stage_of(frames)] += int(count)
    return counts


def system_calls(pid: int) -> int:
    """Returns how many read and write calls a process has made so far."""
    fields = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(fields["syscr"]) + int(fields["syscw"])


def profile(system: Quorate, load: Load, seconds: float) -> tuple[Sample, Counter[str], float]:
    """Returns the result of a load, the samples by stage, and the leader's calls per operation."""
    rate = run_load(system, load, seconds=_FIRST_S).rate
    calls = system_calls(system.leader_pid)
    quiet = run_load(system, load, operations=round(rate * seconds))
    calls = system_calls(system.leader_pid) - calls
    with tempfile.NamedTemporaryFile(mode="r") as stacks:
        command = [
            *(str(_PY_SPY), "record", "--format", "raw", "--output", stacks.name, "--nonblocking"),
            *("--rate", str(SAMPLES_PER_SECOND), "--pid", str(system.leader_pid)),
        ]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as spy:
            taken = run_load(system, load, operations=quiet.operations)
            spy.send_signal(signal.SIGINT)  # SIGTERM would discard the samples
        counts = count_stages(stacks.read().splitlines())
    print(f"  {taken.rate:,.0f}/s while py-spy samples, {quiet.rate:,.0f}/s otherwise")
    return taken, counts, calls / quiet.operations


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seconds", type=float, default=5.0, help="duration of each load")
    parser.add_argument("--only", nargs="*", choices=LOADS, default=list(LOADS), metavar="LOAD")
    arguments = parser.parse_args()
    if not _PY_SPY.exists():
        sys.exit("py-spy is not installed: `make build/peers-venv/.installed` installs it")
    os.environ["QUORATE_COMPILE"] = "0"
    with Quorate(Path("build/run/budget")) as system:
        fill(system)
        for name in arguments.only:
            print(name)
            taken, counts, calls = profile(system, LOADS[name], arguments.seconds)
            for stage in (*STAGES, OTHER_STAGE):
                if counts[stage]:
                    each = counts[stage] / SAMPLES_PER_SECOND / taken.operations * 1e6
                    print(f"  {stage:24}{each:8.2f} us")
            total = counts.total() / SAMPLES_PER_SECOND / taken.operations * 1e6
            print(f"  {'total':24}{total:8.2f} us, {calls:.2f} reads and writes")


if __name__ == "__main__":
    main()
