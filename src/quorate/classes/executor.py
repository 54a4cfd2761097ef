"""Runs the commands, timers and queries of one replicated object."""

from typing import Any

from quorate.classes.calls import Invocation, decode_call
from quorate.classes.context import Circumstances
from quorate.classes.definition import Arguments
from quorate.classes.errors import VersionNotInForceError
from quorate.classes.exceptions import is_local
from quorate.classes.host import ClassHost, Incident
from quorate.classes.queries import ChangeWatch
from quorate.classes.replicated import Replicated, attach
from quorate.classes.replies import limited, refusal
from quorate.classes.timers import TimerTable
from quorate.replica.state_machine import IncompatibleClassError
from quorate.slices import pause_point

TIMERS_PER_ENTRY = 256
"""How many timers fire with one entry. The leader appends further entries while more are due."""


class Executor:
    """Owns the user's object, and gives it the same inputs as on every other node.

    Attributes:
        instance: the user's object.
        circumstances: what its context shows.
        changes: grows with each command, timer and upgrade. It is not part of the state.
    """

    def __init__(self, host: ClassHost) -> None:
        self._host, self._definition = host, host.definition
        self.instance: Replicated = host.definition.cls()
        self.circumstances: Circumstances = self.instance._circumstances  # noqa: SLF001
        self.circumstances.is_replica = True
        self.changes = 0
        self._last_mistake = ""

    # ------------------------------------------------------------------ the state

    def state(self) -> tuple[Any, ...]:
        """Returns all that a snapshot has to store, as one value for the codec; not a copy."""
        timers = self.circumstances.timers
        return self.circumstances.version, timers.last_id, timers.pending, self.instance

    def restore(self, state: tuple[Any, ...]) -> None:
        """Replaces the state by a decoded result of `state`."""
        self.circumstances.version, last_id, pending, self.instance = state
        self.circumstances.timers = TimerTable(last_id, pending)
        attach(self.instance, self.circumstances)

    # ------------------------------------------------------------------ entries

    def enter(self, *, index: int, date_ms: int) -> None:
        """Sets the time and the random numbers of an entry."""
        self.circumstances.enter(index=index, date_ms=date_ms)

    def fire_timers(self) -> None:
        """Runs the timers that are due, up to `TIMERS_PER_ENTRY`."""
        for _ in range(TIMERS_PER_ENTRY):
            timer = self.circumstances.timers.take_due(self.circumstances.date_ms)
            if timer is None:
                return
            _, name, keywords, values = timer
            self._run_unattended(self._decode("timer", name, Arguments(1, keywords, values)))

    def upgrade(self, version: int) -> None:
        """Puts a version into force, and runs the user's `upgrade`."""
        self.circumstances.version = version
        self._run_unattended(Invocation("upgrade", "upgrade", (version,), {}))

    def apply(self, data: bytes) -> bytes:
        """Executes a command and returns its reply.

        Raises:
            Exception: only one that other nodes may not have, so that this node has to stop.
        """
        name, arguments = decode_call(data)
        try:
            self.circumstances.require_version(name, arguments.since)
        except VersionNotInForceError as error:
            return refusal(error)
        invocation, version = self._decode("command", name, arguments), self.circumstances.version
        try:
            reply = self._host.replies.of_result(name, self._run(invocation), version)
        except BaseException as error:
            if is_local(error):
                raise
            reply = self._host.replies.of_exception(name, error, data, version)
        self._after_change(name)
        return limited(name, reply)

    def _decode(self, kind: str, name: str, arguments: Arguments) -> Invocation:
        """Decodes a call. An error reply would not do: nodes of another release may execute it."""
        method = self._definition.methods.get(name)
        if method is None or method.is_command == (kind == "query"):
            raise IncompatibleClassError(
                f"the log has the command {name!r}, which {self._definition.name} lacks: start a "
                "release that has it. Keep old commands, and mark new ones with `since`"
            )
        args, kwargs = self._definition.decode(arguments)
        if not method.accepts(args, kwargs):
            raise IncompatibleClassError(
                f"the log has a call of {method.title} that does not fit its parameters: start a "
                "release that it fits. Keep old parameters, and mark new ones with `since`"
            )
        return Invocation(kind, name, args, kwargs)

    def _run(self, invocation: Invocation) -> object:
        method = getattr(self.instance, invocation.name)
        if self._host.around is None:
            return method(*invocation.args, **invocation.kwargs)
        with self._host.around(self.instance, invocation):
            return method(*invocation.args, **invocation.kwargs)

    def _run_unattended(self, invocation: Invocation) -> None:
        self.circumstances.depth += 1  # a query that `upgrade` calls is part of a command
        try:
            self._run(invocation)
        except BaseException as error:
            if is_local(error):
                raise
            self._host.report(Incident(invocation.kind, invocation.name, error))
        finally:
            self.circumstances.depth -= 1
        self._after_change(invocation.name)

    def _after_change(self, name: str) -> None:
        self.changes += 1
        runs = self.circumstances.runs[name] = self.circumstances.runs[name] + 1
        if runs.bit_count() == 1:
            self._audit(name)
        pause_point()

    def _audit(self, name: str) -> None:
        """Looks for wrong values after the 1st, 2nd, 4th... run of a method, if the state is small.

        So a mistake shows when a program is first tried, at almost no cost. It is only reported:
        nodes count their runs from their own start, so the outcome must not affect the state.
        """
        try:
            if self._definition.encode_if_small(self.instance) is not None:
                self._definition.check_state(self.instance)
        except Exception as error:  # noqa: BLE001 - a check runs methods of the user's values
            self._report_state(name, error)

    def _report_state(self, name: str, error: Exception) -> None:
        if str(error) != self._last_mistake:
            self._last_mistake = str(error)
            self._host.report(Incident("state", name, error))

    # ------------------------------------------------------------------ queries

    def query(self, data: bytes, *, date_ms: int) -> bytes:
        """Answers a query at a date. Any exception goes to the caller, since nothing changes."""
        circumstances = self.circumstances
        name, arguments = decode_call(data)
        entry_date_ms = circumstances.date_ms
        circumstances.date_ms = max(date_ms, entry_date_ms)
        try:
            circumstances.require_version(name, arguments.since)
            return self._answer(self._decode("query", name, arguments))
        except VersionNotInForceError as error:
            return refusal(error)
        except (Exception, SystemExit) as error:  # noqa: BLE001 - passed on to the caller
            return self._host.replies.of_exception(name, error, data, circumstances.version)
        finally:
            circumstances.date_ms = entry_date_ms

    def _answer(self, invocation: Invocation) -> bytes:
        name = invocation.name
        runs = self.circumstances.runs[name] = self.circumstances.runs[name] + 1
        watch = ChangeWatch(self._definition, self.instance) if runs.bit_count() == 1 else None
        try:
            result = self._run(invocation)
            return self._host.replies.of_result(name, result, self.circumstances.version)
        finally:
            if watch is not None and (error := watch.error_after(name)):
                self._report_state(name, error)
