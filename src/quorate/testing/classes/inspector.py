"""Checks every step (see `steps`) and every query of a user's class on the simulated nodes.

The first node that executes a step defines the expected outcome, and every later execution must
match. The first execution by each version of the class gets further checks: whether the step reads
local inputs such as the clock, whether the state survives a snapshot, and whether the user's
invariant holds.
"""

import contextlib
from bisect import bisect_right
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import msgspec

from quorate.classes.host import ClassHost, Incident, Invocation
from quorate.classes.machine import ClassMachine
from quorate.classes.replicated import Replicated
from quorate.classes.replies import is_local
from quorate.embedded.services import ServedClass, class_service
from quorate.node.service import Service
from quorate.replica.failures import GUIDE
from quorate.replica.state_machine import Place
from quorate.simulator.machines.scheduler import Scheduler
from quorate.testing.classes.calls import CallLog, PlacedQuery
from quorate.testing.classes.frozen_copies import FrozenCopy, find_difference, freeze, shorten
from quorate.testing.classes.local_inputs import LocalInput, watch_local_inputs
from quorate.testing.classes.steps import (
    ExecutedStep,
    MistakeError,
    StepInput,
    StepOutcome,
    SteppedMachine,
    digest_of,
)
from quorate.testing.classes.subject import SimulationSubject, describe_error, describe_failed_check

_UNWATCHED = contextlib.nullcontext()
_MAX_STATE_SHOWN = 400


class _Observed:
    """What the user's methods have done in one step or query."""

    def __init__(self, *, watches_inputs: bool) -> None:
        self.watches_inputs = watches_inputs
        self.texts: list[str] = []
        self.inputs: list[LocalInput] = []
        self.error: BaseException | None = None
        self.incidents: list[Incident] = []


class _InspectedMachine(SteppedMachine, ServedClass):
    """A simulated node's state machine, which passes its steps and queries to the `Inspector`."""

    def __init__(self, inspector: Inspector, host: ClassHost, node: int) -> None:
        super().__init__(host, partial(inspector.run_step, node))
        self._inspector = inspector

    def query(self, query: Any, /) -> Any:  # noqa: ANN401 - as in the base
        if not isinstance(query, PlacedQuery):
            return super().query(query)
        with self._inspector.observing(watches_inputs=True) as observed:
            reply = super().query(query.query)
        self._inspector.check_query(self, query, reply, observed)
        return reply


class Inspector:
    """Detects bugs in the user's class during one run."""

    def __init__(self, subject: SimulationSubject, calls: CallLog, scheduler: Scheduler) -> None:
        self.hosts = {
            release.cls: ClassHost(release.cls, report=self._note_incident, around=self._around)
            for release in subject.releases
        }
        """The host of each class, which all nodes share."""
        self.steps: list[ExecutedStep] = []
        """All steps, in the order of the log."""
        self.copy_latest: Callable[[], Replicated] = subject.releases[0].cls
        """Returns a new copy of the state after the last step."""
        self.mistake: MistakeError | None = None
        """The first mistake that was found."""
        self._subject = subject
        self._calls = calls
        self._scheduler = scheduler
        self._observed = _Observed(watches_inputs=False)

    def service_of(self, cls: type[Replicated], node: int) -> Service:
        """Returns a real node's service, with an inspected state machine in place of its own."""
        host = self.hosts[cls]
        new_machine = partial(_InspectedMachine, self, host, node)
        return msgspec.structs.replace(class_service(host), new_machine=new_machine)

    def report(self, mistake: MistakeError) -> None:
        """Fails the run after the current event. Only the first reported mistake is kept."""
        self.mistake = self.mistake or mistake

    def _step_at(self, place: Place) -> ExecutedStep | None:
        """Returns the last step at or before `place`."""
        after = bisect_right(self.steps, place, key=lambda step: step.place)
        return self.steps[after - 1] if after else None

    # ------------------------------------------------------------------ the user's methods

    @contextlib.contextmanager
    def observing(self, *, watches_inputs: bool) -> Iterator[_Observed]:
        """Yields a record of what the user's methods do inside the `with` block."""
        self._observed = _Observed(watches_inputs=watches_inputs)
        yield self._observed

    @contextlib.contextmanager
    def _around(self, _instance: Replicated, execution: Invocation) -> Iterator[None]:
        observed = self._observed
        observed.texts.append("timer " * (execution.kind == "timer") + shorten(str(execution)))
        try:
            with watch_local_inputs(observed.inputs) if observed.watches_inputs else _UNWATCHED:
                yield
        except Exception as error:
            _remove_pytest_explanation(error)
            observed.error = error
            raise

    def _note_incident(self, incident: Incident) -> None:
        self._observed.incidents.append(incident)

    # ------------------------------------------------------------------ steps

    def run_step(self, node: int, machine: SteppedMachine, given: StepInput) -> bytes | None:
        """Runs a step on a node and checks it; returns the reply."""
        if self.mistake is not None:
            return given.run()
        cls, known = type(machine.instance), self._step_at(given.place)
        step = known if known is not None and known.place == given.place else None
        is_first = step is None or cls not in step.classes
        with self.observing(watches_inputs=is_first) as observed:
            try:
                reply = given.run()
            except Exception as error:
                name = ", ".join(observed.texts) or f"Entry {given.place.entry}"
                text = f"{name} stops node {node}:\n{describe_error(error)}"
                if is_local(error):
                    text += f"\nIf all members fail, they skip it instead: see {GUIDE}."
                self.report(MistakeError(text, is_conclusive=True))
                raise
        if given.place.position == 0 and not observed.texts:
            return reply  # an entry that fires no timer
        outcome = StepOutcome.of(machine, reply)
        if step is None:
            step = self._add_step(node, machine, given, reply, outcome)
        if is_first:
            step.classes.append(cls)
            self._inspect(step, machine, observed)
        if outcome != step.outcome:
            text = self._describe_divergence(step, node, machine, reply)
            self.report(MistakeError(text, step=step, is_conclusive=cls is not step.classes[0]))
        return reply

    def _add_step(
        self,
        node: int,
        machine: SteppedMachine,
        given: StepInput,
        reply: bytes | None,
        outcome: StepOutcome,
    ) -> ExecutedStep:
        call, result = None, self._describe_reply(machine, reply)
        if reply is not None:
            call = self._calls.commands[given.call]
            self._calls.executed(call, reply)
            self._calls.set_result(call, result)
            text = self._calls.describe(call)[0]
        else:
            text = ", ".join(self._observed.texts) or f"version {machine.version} takes effect"
        self.steps.append(
            ExecutedStep(
                place=given.place,
                text=shorten(text),
                result=result,
                at_us=self._scheduler.now,
                node=node,
                call=call,
                length=len(self._calls.value),
                outcome=outcome,
                frozen=_freeze_state(machine),
                classes=[],
            )
        )
        return self.steps[-1]

    def _describe_reply(self, machine: ClassMachine, reply: bytes | None) -> str:
        if reply is None:
            return ""
        try:
            result = self.hosts[type(machine.instance)].result_of(reply)
        except Exception as error:  # noqa: BLE001 - the method's own
            return shorten(f"raises {error!r}")
        return shorten(f"returns {result!r}")

    def _describe_divergence(
        self, step: ExecutedStep, node: int, machine: SteppedMachine, reply: bytes | None
    ) -> str:
        cls, first_cls = type(machine.instance), step.classes[0]
        one, other = f"on node {step.node}", f"on node {node}"
        advice = "It may depend on a global variable, on `id()` or on the order of a set."
        if cls is not first_cls:
            one, other = f"in version {first_cls.version}", f"in version {cls.version}"
            advice = "Old commands must keep their meaning: check `self.context.version` first."
        elif node == step.node:
            other = "on the same node after a restart"
        if (result := self._describe_reply(machine, reply)) != step.result:
            detail = f"It {step.result} {one}, but {result} {other}."
        elif found := find_difference(
            step.frozen, _freeze_state(machine), both_have=cls is not first_cls
        ):
            detail = f"{found.path} is {found.one} {one}, but {found.other} {other}."
        else:
            detail = f"Its timers, its exception or a new attribute differ {one} and {other}."
        return f"{step.text} does not do the same on all nodes.\n{detail}\n{advice}"

    # ------------------------------------------------------------------ the first execution

    def _inspect(self, step: ExecutedStep, machine: SteppedMachine, observed: _Observed) -> None:
        if text := _describe_input(step.text, observed):
            self.report(MistakeError(text, step=step, is_conclusive=True))
        elif text := (
            _describe_incident(step, observed)
            or self._describe_partial_change(step, machine, observed.error)
            or _describe_wrong_value(step, self.hosts[type(machine.instance)], machine)
            or self._describe_copy(step, machine)
        ):
            self.report(MistakeError(text, step=step))

    def _describe_partial_change(
        self, step: ExecutedStep, machine: SteppedMachine, error: BaseException | None
    ) -> str:
        if error is None or isinstance(error, self._subject.may_raise_after_change):
            return ""
        before = self._step_at(Place(step.place.entry, step.place.position - 1))
        if before is None or before.outcome.state == step.outcome.state:
            return ""
        return (
            f"{step.text} has changed the state and then raised {describe_error(error)}\n"
            f"{_describe_change(before, machine)} The change is not rolled back.\n"
            "Validate before changing the state, or pass "
            f"`may_raise_after_change=[{type(error).__name__}]`."
        )

    def _describe_copy(self, step: ExecutedStep, machine: SteppedMachine) -> str:
        """Checks that the state survives a snapshot, and that the copy meets the invariant."""
        cls = type(machine.instance)
        try:
            new_copy = machine.copier(self.hosts[cls])
            copy = new_copy()
        except Exception as error:  # noqa: BLE001 - it may run the user's code, and is reported
            return f"After {step.text}, no snapshot can hold the state.\n{describe_error(error)}"
        frozen = step.frozen if cls is step.classes[0] else _freeze_state(machine)
        if found := find_difference(frozen, _freeze_state(copy)):
            return (
                f"After {step.text}, a snapshot changes the state.\n"
                f"{found.path} is {found.one}, but comes back as {found.other}."
            )
        if step is self.steps[-1]:
            self.copy_latest = lambda: new_copy().instance
        invariant = self._subject.invariant
        if invariant is not None and (failure := describe_failed_check(invariant, copy.instance)):
            state = shorten(repr(machine.instance), _MAX_STATE_SHOWN)
            return f"The invariant does not hold after {step.text}.\n{failure}\nState: {state}"
        return ""

    # ------------------------------------------------------------------ queries

    def check_query(
        self, machine: SteppedMachine, query: PlacedQuery, reply: bytes, observed: _Observed
    ) -> None:
        """Records after which step a query was answered, and checks that it was a pure read."""
        step = self._step_at(machine.place)
        query.lengths.append((reply, 0 if step is None else step.length))
        self._calls.set_result(query.operation, self._describe_reply(machine, reply))
        name = f"The query {self._calls.describe(query.operation)[0]}"
        text = _describe_input(name, observed)
        if not text and step is not None and digest_of(machine) != step.outcome.state:
            text = (
                f"{name} has changed the state, on one node only.\n"
                f"{_describe_change(step, machine)} Make it a command, or change a copy."
            )
        if text:
            self.report(MistakeError(text, query.operation, is_conclusive=True))


def _freeze_state(machine: ClassMachine) -> FrozenCopy:
    return freeze(vars(machine.instance))


def _describe_change(before: ExecutedStep, machine: ClassMachine) -> str:
    is_other_class = type(machine.instance) is not before.classes[0]
    found = find_difference(before.frozen, _freeze_state(machine), both_have=is_other_class)
    if found is None:
        return "A timer was scheduled or cancelled."
    return f"{found.path} was {found.one}, and is {found.other}."


def _describe_input(name: str, observed: _Observed) -> str:
    if not observed.inputs:
        return ""
    what, advice, where = observed.inputs[0]
    return f"{name} {what}, so nodes would differ.\nIt calls {where}. {advice}"


def _describe_incident(step: ExecutedStep, observed: _Observed) -> str:
    for incident in observed.incidents:
        if incident.kind != "state":
            error = describe_error(incident.error)
            return f"{step.text} has raised, and no caller learns of it.\n{error}"
    return ""


def _describe_wrong_value(step: ExecutedStep, host: ClassHost, machine: ClassMachine) -> str:
    try:
        host.definition.check_state(machine.instance)
    except TypeError as error:
        return f"{step.text} has left a wrong value in the state.\n{error}"
    return ""


def _remove_pytest_explanation(error: Exception) -> None:
    """Restores the message that a failed `assert` in a test module would have in production.

    pytest adds the operands' values to the message, and their text may differ between nodes.
    """
    traceback = error.__traceback__
    while traceback is not None and traceback.tb_next is not None:
        traceback = traceback.tb_next
    is_rewritten = traceback is not None and "@pytest_ar" in traceback.tb_frame.f_globals
    if type(error) is AssertionError and is_rewritten:
        message, found, _ = f"\n{error}".partition("\nassert ")
        if found:
            error.args = (message[1:],) if message else ()
