"""Each kind of mistake in a class is found, and the command is named."""

import copy
import datetime as dt
import gc
import itertools
import logging
import os
import random
import time
import uuid
from time import time as clock  # noqa: TID251
from typing import Any

import pytest
from tests.testing.classes.runs import Tally, failure_of, run

from quorate import Replicated, command, query
from quorate.testing.classes.local_inputs import watch_local_inputs


def doing(action):
    """Returns a class whose command also does this."""

    class Changed(Tally):
        @command
        def add(self, name: str) -> int:
            action(self)
            return super().add(name)

    return Changed


@pytest.mark.parametrize(
    ("action", "what", "function"),
    [
        (lambda _: int(clock()), "reads the clock", "time"),
        (lambda _: dt.date.today(), "reads the clock", "today"),  # noqa: DTZ011
        (lambda _: dt.datetime.now(dt.UTC).year, "reads the clock", "now"),
        (lambda _: time.strftime("%Y"), "reads the clock", "strftime"),
        (lambda _: time.gmtime(), "reads the clock", "gmtime"),
        (lambda _: random.randrange(1), "draws a random number", "randrange"),
        (lambda _: random.Random().random(), "draws a random number", "Random"),
        (lambda _: uuid.uuid4(), "draws a random number", "uuid4"),
        (lambda self: id(self) % 1, "uses the address of an object", "id"),
        (lambda _: os.getpid(), "asks about its process", "getpid"),
    ],
)
@pytest.mark.long
def test_local_input_is_found_even_if_all_nodes_get_the_same(action, what, function):
    line = action.__code__.co_firstlineno
    failure = failure_of(doing(action))
    assert failure.startswith(f"add('a') {what}")
    assert f"{function}() at test_inspector.py:{line}" in failure


def test_logging_copies_and_given_times_are_no_local_inputs():
    def action(self):
        logging.getLogger("a program").warning("%r", copy.deepcopy(self.counts))
        time.strftime("%Y", time.gmtime(self.context.now))
        random.Random(self.context.random.randrange(9)).random()
        self.context.random.uuid()

    assert run(doing(action)).failure is None


def test_clock_that_a_garbage_collection_reads_is_not_blamed_on_the_command():
    def measure(_phase, _details):  # as Hypothesis does
        clock()

    def allocate():
        return [[] for _ in range(3 * gc.get_threshold()[0])]

    gc.callbacks.append(measure)
    try:
        with watch_local_inputs(found := []):
            allocate()
    finally:
        gc.callbacks.remove(measure)
    assert not found
    assert gc.isenabled()


def test_global_variable_makes_nodes_differ():
    numbers = itertools.count()
    cls = doing(lambda self: self.counts.update(last=[next(numbers)]))
    failure = failure_of(cls, nodes=3)
    assert failure.startswith("add('a') does not do the same on all nodes.")
    assert "self.counts['last'][0] is 0 on node" in failure


def test_invariant_is_checked_after_each_command():
    failure = failure_of(invariant=lambda tally: tally.count("a") != 3)
    assert failure.startswith("The invariant does not hold after add('a').")
    assert failure.endswith("State: Tally(counts={'a': [3]})")


def test_invariant_changes_neither_the_state_nor_what_the_final_check_gets():
    world = run(invariant=lambda tally: tally.counts.clear(), final=lambda tally: tally.counts)
    assert world.failure is None


async def check_later(_tally):
    raise AssertionError


@pytest.mark.parametrize(
    "invariant",
    [lambda it: check_later(it), lambda it: (False for _ in it.counts)],  # noqa: PLW0108
)
def test_invariant_that_has_not_run_its_check_fails(invariant):
    assert "so nothing was checked" in failure_of(invariant=invariant)


def test_change_before_an_exception_is_reported_unless_it_is_allowed():
    cls = doing(lambda self: self.counts.setdefault("b", [0]).append(1) or {}["key"])
    failure = failure_of(cls)
    assert failure.startswith("add('a') has changed the state and then raised KeyError: 'key'")
    assert "self.counts['b'] was missing, and is [0, 1]." in failure
    assert run(cls, may_raise_after_change=(LookupError,)).failure is None


def test_query_that_changes_the_state_is_found():
    class Careless(Tally):
        @query
        def count(self, name: str) -> int:
            return self.counts.setdefault(name, [0])[0]

    failure = failure_of(Careless)
    assert failure.startswith("The query count('b') has changed the state")
    assert "self.counts['b'] was missing, and is [0]." in failure


def test_state_that_no_snapshot_can_hold_is_found():
    class Hooks(Tally):
        hook: Any = None

        @command
        def add(self, name: str) -> int:
            self.counts[name] = [1]
            vars(self)["hook"] = lambda: None
            return 0

    failure = failure_of(Hooks)
    assert "add('a')" in failure
    assert "hook" in failure


def test_value_that_contradicts_its_annotation_is_found():
    failure = failure_of(doing(lambda self: self.counts.update(b=["one"])))
    assert failure.startswith("add('a') has left a wrong value in the state.")


def test_exception_of_a_timer_is_a_failure():
    class Alarm(Replicated):
        @command
        def set(self) -> None:
            self.context.schedule(0.1, Alarm.ring, 0)

        @command
        def ring(self, times: int) -> float:
            return 1 / times

    failure = failure_of(Alarm, lambda node: node.call(Alarm.set))
    assert failure.startswith("timer ring(0)")
    assert "ZeroDivisionError" in failure


def test_error_that_stops_a_node_names_the_command():
    def recurse(self):
        recurse(self)

    failure = failure_of(doing(recurse))
    assert failure.startswith("add('a') stops node 1:\nRecursionError")
    assert "If all members fail, they skip it instead" in failure


def test_failed_assert_has_the_text_that_it_has_without_pytest():
    def action(self):
        assert self.counts, "it is empty"

    assert "raised AssertionError: it is empty\nat " in failure_of(doing(action))


def doubling(since):
    class Later(Tally, version=2):
        @command
        def add(self, name: str) -> int:
            if self.context.version >= since:
                super().add(name)
            return super().add(name)

    Later.__name__ = Later.__qualname__ = "Tally"
    return Later


@pytest.mark.long
def test_old_commands_must_keep_their_meaning():
    failure = failure_of(upgrade_to=doubling(since=1), nodes=3, seconds=2)
    assert failure.startswith("add('a') does not do the same on all nodes.")
    assert "in version 2" in failure


@pytest.mark.long
def test_upgrade_puts_the_version_into_force():
    world = run(upgrade_to=doubling(since=2), nodes=3, final=lambda it: it.context.version == 2)
    assert world.failure is None
