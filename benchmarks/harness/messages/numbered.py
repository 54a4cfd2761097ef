"""Runs a publisher of numbered messages and three subscribers, and counts what they miss."""

import itertools
import os
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks.harness.jobs.programs import PYTHON, ROOT, SEARCH_PATHS
from benchmarks.harness.jobs.servers import wait_for

_REDIS_PY = (*PYTHON, "benchmarks.harness.messages.redis_py")
_NODE = ("node", ROOT / "benchmarks/harness/messages/subscriber.js")
SUBSCRIBERS = {
    "redis-py": (*_REDIS_PY, "subscribe"),
    "ioredis": (*_NODE, "ioredis"),
    "node-redis": (*_NODE, "node-redis"),
}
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


def _start_here(*command: object, **options: object) -> subprocess.Popen[bytes]:
    return subprocess.Popen([*map(str, command)], **options)


class NumberedMessages:
    """The publisher and the subscribers, which print to files in the directory.

    Args:
        directory: for their output and their logs.
        target: `proxy` or `Sentinel`, followed by the addresses.
        start: starts a process, by default on this host.
    """

    def __init__(
        self,
        directory: Path,
        target: Sequence[str],
        start: Callable[..., subprocess.Popen[bytes]] = _start_here,
    ) -> None:
        self._directory, self._target, self._start_process = directory, target, start
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        for name, command in SUBSCRIBERS.items():
            self._start(name, command)
        wait_for(lambda: all(map(self._lines, SUBSCRIBERS)), "the subscriptions")
        self._start("publisher", (*_REDIS_PY, "publish"))

    def wait_for_more(self, count: int) -> None:
        goal = len(self._lines("publisher")) + count
        wait_for(lambda: len(self._lines("publisher")) >= goal, f"{count} more messages")

    def finish(self) -> Outcome:
        """Stops the publisher, and lets the subscribers receive the last message."""
        self._stop("publisher")
        acknowledged, deadline_s = self._lines("publisher"), time.perf_counter() + LATE_S
        wait_for(
            lambda: (
                time.perf_counter() > deadline_s
                or all(acknowledged[-1] in self._lines(name) for name in SUBSCRIBERS)
            ),
            "the last message",
        )
        harm = {name: count_harm(acknowledged, self._lines(name)) for name in SUBSCRIBERS}
        return Outcome(len(acknowledged), harm)

    def close(self) -> None:
        for name in self._processes:
            self._stop(name)

    def _start(self, name: str, command: Sequence[object]) -> None:
        path = self._directory / f"{name}.out"
        with path.open("wb") as output, path.with_suffix(".log").open("wb") as log:
            pipes = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": log}
            self._processes[name] = self._start_process(
                *command, *self._target, env=os.environ | SEARCH_PATHS, **pipes
            )

    def _stop(self, name: str) -> None:
        self._processes[name].kill()
        self._processes[name].wait()

    def _lines(self, name: str) -> list[str]:
        """Returns the complete lines that a process has printed so far."""
        return (self._directory / f"{name}.out").read_text().split("\n")[:-1]
