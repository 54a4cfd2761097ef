"""Defines a lab test (`Scenario`) and the environment that it runs in (`LabWorld`).

The world provides the clock, the network and seeded randomness. It also measures each part of a
test, and prints titles and result lines in the course's format.
"""

import enum
import random
from collections.abc import Callable, Coroutine
from typing import Any

import msgspec

from quorate.checker import Operation
from quorate.lab.environment.costs import Costs
from quorate.lab.environment.network import LabNetwork
from quorate.simulator.machines.tasks import Tasks

SECOND_US = 1_000_000

TIME_LIMIT_US = 120 * SECOND_US
"""The time limit of one test. It is checked whenever a part of the test ends."""


class Edition(enum.IntEnum):
    """A year of the course. The default is 2018.

    The edition determines test titles, result columns and cluster sizes. Tests that the course
    added later run in every edition here, and each check uses the strictest version of any edition.
    """

    Y2018 = 2018
    Y2020 = 2020
    Y2021 = 2021
    Y2022 = 2022


class Lab(enum.IntEnum):
    """The two labs, whose result lines have different columns."""

    RAFT = 2
    KEY_VALUE = 3


class PartResult(msgspec.Struct, frozen=True, kw_only=True):
    """The measurements of one passed part of a test."""

    title: str
    duration_us: int
    """The part's duration on the test's clock."""
    servers: int
    calls: int
    """The number of RPCs, whether or not they were delivered."""
    bytes: int
    """The total size of all call arguments and all delivered replies."""
    operations: int
    """The number of committed entries (Raft) or client operations (key/value)."""

    def line(self, lab: Lab, edition: Edition) -> str:
        """The course's result line, such as `  ... Passed --  15.1  5 12882 2587`."""
        begin = f"  ... Passed --  {self.duration_us / SECOND_US:4.1f}  {self.servers} "
        if lab is Lab.KEY_VALUE:
            return f"{begin}{self.calls:5} {self.operations:4}"
        if edition < Edition.Y2020:
            return f"{begin}{self.calls:4} {self.operations:4}"
        return f"{begin}{self.calls:4} {self.bytes:7} {self.operations:4}"


class CheckFailedError(AssertionError):
    """One of the course's checks has failed. The message is the course's own."""


class LabWorld:
    """Everything that a test needs besides its cluster: clock, network, randomness, result lines.

    Args:
        report: is called with each line that the course prints.
    """

    def __init__(
        self,
        tasks: Tasks,
        *,
        seed: int,
        costs: Costs,
        edition: Edition,
        report: Callable[[str], None],
        takes_snapshots: bool = False,
    ) -> None:
        self.tasks = tasks
        self.costs = costs
        self.edition = edition
        self.results: list[PartResult] = []
        self.histories: list[list[Operation]] = []
        """What the clients did, to be checked for linearizability after the test."""
        self.takes_snapshots = takes_snapshots
        self.largest_raft_state = 0
        """The largest Raft state that a size check has found on any server, in bytes."""
        self._report = report
        self._seeds = random.Random(seed)
        self.rng = self.new_rng()
        """The generator for the test's own random choices."""
        self.network = LabNetwork(tasks, self.new_rng(), costs)
        self._title = ""
        self._began_at = 0
        self._calls_before = 0
        self._bytes_before = 0

    def new_rng(self) -> random.Random:
        """Returns an independent random generator, for a server for example."""
        return random.Random(self._seeds.getrandbits(64))

    async def sleep(self, milliseconds: int) -> None:
        await self.tasks.sleep(milliseconds * 1_000)

    def begin(self, title: str) -> None:
        """Prints the title of a part of the test, and starts to measure it."""
        self._report(f"{title} ...")
        self._title = title
        self._began_at = self.tasks.now
        self._calls_before = self.network.total_count
        self._bytes_before = self.network.total_bytes

    def end(self, lab: Lab, *, servers: int, operations: int) -> None:
        """Prints the result line of a part that has passed.

        Raises:
            CheckFailedError: the test has taken too long.
        """
        self.check_time()
        result = PartResult(
            title=self._title,
            duration_us=self.tasks.now - self._began_at,
            servers=servers,
            calls=self.network.total_count - self._calls_before,
            bytes=self.network.total_bytes - self._bytes_before,
            operations=operations,
        )
        self.results.append(result)
        self._report(result.line(lab, self.edition))

    def check_time(self) -> None:
        """Fails if the test has taken longer than the course allows."""
        if self.tasks.now > TIME_LIMIT_US:
            raise CheckFailedError("test took longer than 120 seconds")


class Scenario(msgspec.Struct, frozen=True, kw_only=True):
    """One test of the lab."""

    name: str
    """The name of the course's test function, such as `TestBasicAgree2B`."""
    part: str
    """The lab part that the test belongs to: `2A` to `2D`, `3A` or `3B`."""
    variant: str
    """The kind of servers or clients that the test uses, such as `figure2`."""
    run: Callable[[LabWorld], Coroutine[Any, Any, None]]
    """Runs the test; raises `CheckFailedError` where the course's test fails."""
    takes_snapshots: bool = False
    """Whether servers take a snapshot as often as they can."""
