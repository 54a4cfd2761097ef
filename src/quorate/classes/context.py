"""What a command may use besides the state and its arguments."""

import math
from collections import defaultdict
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any, Concatenate, ParamSpec

from quorate.classes.definition import Arguments, ClassDefinition
from quorate.classes.errors import VersionNotInForceError
from quorate.classes.randomness import ClusterRandom
from quorate.classes.timers import TimerTable

Parameters = ParamSpec("Parameters")

MAX_DELAY_S = 1000 * 365 * 24 * 3600
"""The longest delay of a timer, so that its date fits the clocks of a node."""

_EPOCH = datetime.fromtimestamp(0, UTC)


class Circumstances:
    """The inputs of the method that is running. The executor sets them; a context shows them.

    Attributes:
        is_replica: whether a node owns the object, as opposed to a unit test.
        running_query: the name of the query that is running, if one is.
        depth: how many commands and queries have been entered and not left.
        version: the version in force.
        date_ms: the stored date (`quorate.replica.records`) of the entry, or of the query.
        shift_ms: the shown date minus the stored one.
        random: the generator of the entry, made at its first use.
        runs: how often this process has run each method, to space out checks of the state.
    """

    def __init__(self, definition: ClassDefinition) -> None:
        self.definition = definition
        self.is_replica = False
        self.running_query: str | None = None
        self.depth = 0
        self.version = definition.version
        self.index = 0
        self.date_ms = 0
        self.shift_ms = 0
        self.random: ClusterRandom | None = None
        self.timers = TimerTable()
        self.runs: defaultdict[str, int] = defaultdict(int)

    def enter(self, *, index: int, date_ms: int) -> None:
        """Sets the time and the random numbers of an entry."""
        self.index, self.date_ms, self.random = index, date_ms, None

    def require_command(self, action: str) -> None:
        if self.running_query is not None:
            raise RuntimeError(
                f"the query {self.running_query} cannot {action}: mark it with @command"
            )

    def require_version(self, name: str, since: int) -> None:
        if since > self.version:
            raise VersionNotInForceError(
                f"this call of {name} needs version {since}, and version {self.version} is in force"
            )


class CommandContext:
    """The time, random numbers and timers of the cluster: `self.context` of a `Replicated` object.

    They are equal on all nodes, and again when the log is replayed. Without a node, as in a unit
    test, the time begins at 0 and passes only in `advance`.
    """

    def __init__(self, instance: object, circumstances: Circumstances) -> None:
        self._instance = instance
        self._circumstances = circumstances

    @property
    def now(self) -> float:
        """Replaces `time.time()`. It goes back only if an operator corrects the cluster's date."""
        return (self._circumstances.date_ms + self._circumstances.shift_ms) / 1000

    @property
    def date(self) -> datetime:
        """Replaces `datetime.now(UTC)`."""
        shown_ms = self._circumstances.date_ms + self._circumstances.shift_ms
        return _EPOCH + timedelta(milliseconds=shown_ms)

    @property
    def monotonic(self) -> float:
        """Replaces `time.monotonic()`: the seconds by which timers run, also across restarts."""
        return self._circumstances.date_ms / 1000

    @property
    def random(self) -> ClusterRandom:
        """Replaces the `random` module and `uuid.uuid4()`. Only commands may use it."""
        circumstances = self._circumstances
        circumstances.require_command("draw random numbers")
        if circumstances.random is None:
            circumstances.random = ClusterRandom(circumstances.index, circumstances.date_ms)
        return circumstances.random

    @property
    def version(self) -> int:
        """The version of the class that is in force. It may be lower than that of this release."""
        return self._circumstances.version

    def schedule(
        self,
        delay_s: float,
        method: Callable[Concatenate[Any, Parameters], object],
        /,
        *args: Parameters.args,
        **kwargs: Parameters.kwargs,
    ) -> int:
        """Has the cluster execute a command once, after a delay; returns the id of the timer.

        The timer is part of the state, so it survives restarts. Its arguments are copied now.

        Args:
            delay_s: the time until then, at least 1 ms. Timers fire in the order of their dates.
            method: a command of this class, such as `Bank.add_interest`.
            args: its arguments.
            kwargs: its keyword arguments.
        """
        circumstances = self._circumstances
        circumstances.require_command("schedule a timer")
        if not delay_s <= MAX_DELAY_S:
            raise ValueError(f"a timer has a delay of at most {MAX_DELAY_S} s, not {delay_s}")
        declared = circumstances.definition.method_of(method)
        if not declared.is_command:
            raise TypeError(f"a timer runs a command, and {declared.title} is a query")
        arguments = declared.encode(args, kwargs, version=circumstances.version)
        circumstances.require_version(declared.name, arguments.since)
        # At least 1 ms, so a timer that schedules itself lets the time and other commands go on.
        due_ms = circumstances.date_ms + max(math.ceil(max(delay_s, 0) * 1000), 1)
        return circumstances.timers.add(
            (due_ms, declared.name, arguments.keywords, arguments.values)
        )

    def cancel(self, timer: int) -> bool:
        """Cancels a timer; returns False if it has already fired or been cancelled."""
        self._circumstances.require_command("cancel a timer")
        return self._circumstances.timers.remove(timer) is not None

    def advance(self, seconds: float) -> None:
        """In a unit test, lets time pass and runs the timers that become due.

        The exception of a timer is raised here.
        """
        circumstances = self._circumstances
        if circumstances.is_replica or circumstances.depth:
            raise RuntimeError("only a unit test can advance the time")
        if not seconds >= 0:
            raise ValueError(f"the time cannot advance by {seconds} s")
        end_ms, timers = circumstances.date_ms + round(seconds * 1000), circumstances.timers
        while timer := timers.take_due(end_ms):
            due_ms, name, keywords, values = timer
            circumstances.enter(index=circumstances.index + 1, date_ms=due_ms)
            args, kwargs = circumstances.definition.decode(Arguments(1, keywords, values))
            getattr(self._instance, name)(*args, **kwargs)
        circumstances.enter(index=circumstances.index + 1, date_ms=end_ms)
