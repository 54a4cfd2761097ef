"""Counts *inner commands*: the application's commands inside `QUORATE.BATCH` and `ONCE`.

The proxy and Quorate's clients wrap every write in one of these requests, whose name tells an
operator nothing. Inner commands have their own counters, so that the totals still count requests.

An inner command counts when it gets its own reply. If the whole request fails, or a batch is cut
short, the client retries the remaining commands, and they count then.
"""

from typing import Final

from quorate.kv.definitions.definition import Definition
from quorate.node.calls.error_counts import MAX_INNER_ERRORS, ErrorCounts, may_have_inner_error
from quorate.node.calls.refusals import limit_of
from quorate.node.calls.replies import split_replies
from quorate.node.calls.requests import InnerName
from quorate.slices import PART_ITEMS, pause_point

MAX_SEARCHED_LINES: Final = 16_384
"""Errors in a longer reply to a transaction are not counted, because the search cannot pause."""
_WRAPPERS: Final = ((b"ONCE", 4), (b"QUORATE.ATTEMPT", 2), (b"QUORATE.AWAIT", 3))
"""The commands that wrap one call, outermost first, with the position of that call."""
_MINUS: Final = 0x2D
_STAR: Final = 0x2A


def innermost_name(commands: dict[bytes, Definition], arguments: list[bytes]) -> str:
    """Returns the name of the application's command in a call; empty if it is unknown."""
    begin, word = 0, arguments[0].upper()
    for wrapper, position in _WRAPPERS:
        if word == wrapper and begin + position < len(arguments):
            begin += position
            word = arguments[begin].upper()
    command = commands.get(b"EXEC" if word == b"QUORATE.EXEC" else word)
    return "" if command is None else command.name_of(arguments[begin : begin + 2])


class InnerCalls:
    """The answered calls of one inner command, including rejected ones."""

    def __init__(self) -> None:
        self.count = 0
        self.sum_us = 0
        """Each call adds the duration of its whole request."""


class InnerCommands:
    """The statistics of one node's inner commands."""

    def __init__(self) -> None:
        self.calls: dict[str, InnerCalls] = {}
        self.errors = ErrorCounts()
        """Its `by_code` omits an error that is the whole reply, which counts for the request."""
        self._last_name = ""
        self._last = InnerCalls()  # saves a look-up while a command repeats

    def reset(self) -> None:
        self.calls, self._last_name, self._last = {}, "", InnerCalls()
        self.errors.reset()

    def by_command(self) -> dict[str, int]:
        """Returns the calls of each command, with those of its subcommands."""
        counts: dict[str, int] = {}
        for name in sorted(self.calls):
            command = name.partition("|")[0]
            counts[command] = counts.get(command, 0) + self.calls[name].count
        return counts

    def add_rejected(self, name: str, error: bytes) -> None:
        """Counts a call whose wrapper was rejected on arrival."""
        self._add_call(name, 0)
        self.errors.add_failure(error, name)

    def add(
        self, name: InnerName, reply: bytes, duration_us: int, *, is_whole_reply: bool
    ) -> dict[str, str] | None:
        """Counts an answered call. It may pause if the reply is long.

        Returns:
            For each limit that the reply reports, the last command that has reached it.
        """
        if isinstance(name, str):
            self._add_call(name, duration_us)
            if reply[0] != _MINUS:
                return None
            failed = culprit = name
        else:
            self._add_call("multi", 0)
            self._add_call("exec", duration_us)
            if reply[0] != _MINUS:
                return self._add_transacted(name, reply, duration_us)
            # A Clerk sends each script as a transaction.
            failed, culprit = "exec", name[0] if len(name) == 1 else "exec"
        if is_whole_reply:
            self.errors.add_failure(reply, failed)
        else:
            self.errors.add(reply, failed)
        limit = limit_of(reply)
        return None if limit is None else {limit: culprit}

    def _add_transacted(
        self, names: list[str], reply: bytes, duration_us: int
    ) -> dict[str, str] | None:
        if reply[0] != _STAR or reply[1] == _MINUS:
            return None  # a watched key has changed, so nothing was executed
        for position, name in enumerate(names):
            self._add_call(name, duration_us)
            if position % PART_ITEMS == PART_ITEMS - 1:
                pause_point()
        if not may_have_inner_error(reply) or reply.count(b"\n") > MAX_SEARCHED_LINES:
            return None
        begin = reply.index(b"\n") + 1
        answered = zip(names, split_replies(reply[begin:]), strict=False)
        errors = [(name, item) for name, item in answered if item[0] == _MINUS]
        culprits: dict[str, str] = {}
        for name, error in errors[:MAX_INNER_ERRORS]:
            self.errors.add(error, name)
            if (limit := limit_of(error)) is not None:
                culprits[limit] = name
        if len(reply) > PART_ITEMS:
            pause_point()
        return culprits

    def _add_call(self, name: str, duration_us: int) -> None:
        if name is not self._last_name:
            if not name:
                return
            calls = self.calls.get(name)
            if calls is None:
                calls = InnerCalls()
                self.calls[name] = calls
            self._last_name, self._last = name, calls
        self._last.count += 1
        self._last.sum_us += duration_us
