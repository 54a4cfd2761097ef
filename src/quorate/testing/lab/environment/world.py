"""What a test of the lab is, and the world that it runs in."""

import random
from collections.abc import Callable, Coroutine
from typing import Any

import msgspec

from quorate.testing.checker import Operation
from quorate.testing.lab.environment.costs import Costs
from quorate.testing.lab.environment.edition import SECOND_US, Edition, Lab, PartResult
from quorate.testing.lab.environment.network import LabNetwork
from quorate.testing.simulator.machines.tasks import Tasks

TIME_LIMIT_US = 120 * SECOND_US
"""The time limit of one test. It is checked whenever a part of the test ends."""


class CheckFailedError(AssertionError):
    """One of the course's checks has failed. The message is the course's own."""


class LabWorld:
    """Everything that a test needs besides its cluster: clock, network, randomness, result lines.

    Args:
        tasks: runs the test's coroutines and has its clock.
        seed: decides everything random.
        costs: how much virtual time calls and writes take.
        edition: the edition of the course.
        report: is called with each line that the course prints.
        takes_snapshots: whether servers take a snapshot as often as they can.

    Attributes:
        rng: for the random choices of the test itself.
        network: connects all servers and clients.
        results: one for each passed part.
        histories: what the clients did, to be checked for linearizability after the test.
        largest_raft_state: the most bytes of Raft state that a size check has found on a server.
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
        self.takes_snapshots = takes_snapshots
        self.largest_raft_state = 0
        self._report = report
        self._seeds = random.Random(seed)
        self.rng = self.new_rng()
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
    """One test of the lab.

    Attributes:
        name: the name of the course's test function, such as `TestBasicAgree2B`.
        part: the part of the lab that it grades: `2A` to `2D`, `3A` or `3B`.
        variant: the kind of servers or clients that it runs with, such as `figure2`.
        run: runs the test; raises `CheckFailedError` where the course's test fails.
        takes_snapshots: whether servers take a snapshot as often as they can.
    """

    name: str
    part: str
    variant: str
    run: Callable[[LabWorld], Coroutine[Any, Any, None]]
    takes_snapshots: bool = False
