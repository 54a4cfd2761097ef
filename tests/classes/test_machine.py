"""Results, exceptions and wrong values of commands and queries."""

# ruff: noqa: RUF012 - each instance gets a copy of a default

import contextlib
import errno
import os
import sys
import uuid
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any

import pydantic
import pytest
from tests.classes.driver import OneNode

from quorate import (
    IncompatibleClassError,
    Replicated,
    ResultLostError,
    UnstorableError,
    VersionNotInForceError,
    command,
    query,
)
from quorate.classes.definition import Arguments
from quorate.classes.host import encode_call
from quorate.classes.replies import MAX_RESULT_BYTES


@dataclass
class Shortfall:
    amount: int


class OverdrawnError(ValueError):
    def __init__(self, account, *, missing):
        super().__init__(f"{account} is overdrawn")
        self.missing = missing


@dataclass(slots=True)
class ClosedError(Exception):
    account: str


@dataclass
class UsageError(Exception):
    args: int = 0


class MissingError(KeyError, OSError):
    pass


def translate_system_error(_):
    try:
        os.close(-1)
    except OSError as error:
        raise OSError(error.errno, "translated") from None


ACTIONS = {
    "own": lambda _: throw(OverdrawnError("a", missing=Shortfall(5))),
    "slots": lambda _: throw(ClosedError(account="a")),
    "key": lambda _: {}["a"],
    "typing": lambda _: 1 + "a",
    "unicode": lambda _: b"\xff".decode(),
    "permission": lambda _: throw(PermissionError("ann", "printer")),
    "file": lambda _: throw(FileNotFoundError(errno.ENOENT, "no such file", "/a")),
    "field args": lambda _: throw(UsageError(2)),
    "two bases": lambda _: throw(MissingError("a")),
    "group": lambda _: throw(ExceptionGroup("two", [KeyError(1), ValueError("a")])),
    "unstorable argument": lambda _: throw(ValueError(print)),
    "state in argument": lambda box: throw(ValueError(box.items)),
    "exit": lambda _: sys.exit(3),
    "memory": lambda _: throw(MemoryError()),
    "recursion": lambda _: throw(RecursionError()),
    "disk": lambda _: os.close(-1),
    "translated": translate_system_error,
    "import": lambda _: __import__("quorate.missing"),
    "large": lambda _: bytes(MAX_RESULT_BYTES),
    "unstorable result": lambda box: box.items.keys(),
    "unannotated": lambda box: setattr(box, "other", 1),
    "assignment": lambda box: setattr(box, "runs", "1"),
    "unstorable assignment": lambda box: setattr(box, "anything", print),
    "wrong item": lambda box: box.items["a"].append("1"),
    "unstorable item": lambda box: box.items["a"].append(print),
    "clear": lambda box: box.items.clear(),
    "items": lambda box: box.items,
    "missing item": lambda box: box.items["missing"],
    "set": lambda box: setattr(box, "runs", 5),
    "command": lambda box: box.run("items"),
    "random": lambda box: box.context.random,
    "timer": lambda box: box.context.schedule(1, Box.run, "items"),
}


def throw(error):
    raise error


class Box(Replicated):
    runs: int = 0
    items: defaultdict[str, list[int]] = defaultdict(list)
    anything: Any = None

    @command
    def run(self, action: str) -> Any:
        self.runs += 1
        return ACTIONS[action](self)

    @query
    def read(self, action: str) -> Any:
        return ACTIONS[action](self)

    @command
    def put(self, numbers: list[int]) -> list[int]:
        self.items["a"] = numbers
        return numbers


@pytest.fixture
def node():
    return OneNode(Box)


@pytest.mark.parametrize("method", [Box.run, Box.read])
@pytest.mark.parametrize(
    "action",
    [
        "own",
        "slots",
        "key",
        "typing",
        "unicode",
        "permission",
        "file",
        "field args",
        "two bases",
        "group",
    ],
)
def test_exception_is_raised_in_the_caller_as_it_was(node, method, action):
    with pytest.raises(Exception) as direct:  # noqa: PT011 - it is compared below
        ACTIONS[action](None)
    with pytest.raises(direct.type) as remote:
        node.call(method, action)
    (note,) = vars(remote.value).pop("__notes__")
    assert 'test_machine.py", line' in note
    assert f"in {method.__name__}" in note
    for view in (type, repr, str, vars):
        assert view(remote.value) == view(direct.value)


def test_changes_before_an_exception_stay(node):
    with pytest.raises(TypeError):
        node.call(Box.run, "typing")
    assert node.instance.runs == 1


def test_reply_has_nothing_that_another_release_may_word_differently(node):
    reply = node.reply_to(Box.run, "typing")
    assert b"operand" not in reply
    assert b"test_machine" not in reply


def test_exception_is_rebuilt_by_a_node_that_has_not_executed_the_command(node):
    with pytest.raises(OverdrawnError, match="a is overdrawn") as raised:
        OneNode(Box).host.result_of(node.reply_to(Box.run, "own"))
    assert raised.value.missing == Shortfall(5)
    assert raised.value.__notes__ == ["Raised in run()."]


@pytest.mark.parametrize(
    ("action", "error", "text"),
    [
        ("unstorable argument", ValueError, "<builtin_function_or_method, which cannot be stored>"),
        ("exit", RuntimeError, r"has called sys\.exit"),
        ("large", ResultLostError, "run was executed, but its result has more than"),
        ("unstorable result", ResultLostError, "run was executed, but its result .* dict_keys"),
        ("unannotated", AttributeError, "Box.other is not part of the state"),
        ("assignment", TypeError, "Box.runs must be int, not str"),
        ("unstorable assignment", UnstorableError, "Box.anything cannot be stored"),
    ],
)
def test_mistake_goes_to_the_caller_and_leaves_a_storable_state(node, action, error, text):
    with pytest.raises(error, match=text):
        node.call(Box.run, action)
    node.restart()
    assert node.incidents == []


@pytest.mark.parametrize(
    ("action", "error"),
    [
        ("memory", MemoryError),
        ("recursion", RecursionError),
        ("disk", OSError),
        ("translated", OSError),
        ("import", ImportError),
    ],
)
def test_error_that_other_nodes_may_not_have_stops_the_node_only_in_a_command(node, action, error):
    with pytest.raises(error):
        node.reply_to(Box.run, action)
    reply = node.reply_to(Box.read, action)
    with pytest.raises(error):
        node.host.result_of(reply)


def test_wrong_value_is_reported_once_and_restored_as_it_is(node):
    for _ in range(2):
        node.call(Box.run, "wrong item")
    assert list(map(str, node.incidents)) == [
        "the state has a wrong value after run(): Box.items['a'][0] must be int, not str"
    ]
    node.restart()
    assert node.instance.items == {"a": ["1", "1"]}


def test_unstorable_value_is_reported_and_a_later_command_can_remove_it(node):
    node.call(Box.run, "unstorable item")
    assert "Box.items['a'][0] cannot be stored" in str(node.incidents[0])
    node.call(Box.run, "clear")
    node.restart()


def test_state_shares_nothing_with_callers(node):
    numbers = [1]
    result = node.call(Box.put, numbers)
    for copy in (numbers, result, node.call(Box.read, "items")["a"]):
        copy.append(2)
    assert node.instance.items == {"a": [1]}


@pytest.mark.parametrize("action", ["set", "command", "random", "timer"])
def test_query_cannot_change_the_state(node, action):
    before = node.machine.digest()
    with pytest.raises(RuntimeError, match=r"the query read cannot .*: mark it with @command"):
        node.call(Box.read, action)
    assert node.machine.digest() == before


def test_query_adds_no_key_to_a_defaultdict(node):
    assert node.call(Box.read, "missing item") == []
    assert node.instance.items == {}
    box = Box()
    assert box.read("missing item") == []
    assert box.items == {}


def test_query_that_changes_a_container_is_reported_and_fails_a_unit_test(node):
    node.call(Box.put, [1])
    node.call(Box.read, "clear")
    assert "the query Box.read has changed the state" in str(node.incidents[0])
    box = Box()
    box.put([1])
    with pytest.raises(RuntimeError, match=r"the query Box\.read has changed the state"):
        box.read("clear")


def test_command_of_a_later_version_is_refused_by_a_release_that_lacks_it(node):
    reply = node.machine.apply(encode_call("close", Arguments(2, (), b"unknown types")))
    with pytest.raises(VersionNotInForceError, match="close needs version 2"):
        node.host.result_of(reply)


@pytest.mark.parametrize(("name", "args"), [("close", ()), ("read", ("key",)), ("put", ([], 1))])
def test_command_that_this_release_cannot_execute_stops_the_node(node, name, args):
    arguments = Arguments(1, (), node.host.definition.codec.encode(args))
    with pytest.raises(IncompatibleClassError, match="start a release"):
        node.machine.apply(encode_call(name, arguments))


def test_watcher_sees_each_invocation_and_its_exception():
    seen = []

    @contextlib.contextmanager
    def around(box, invocation):
        try:
            yield
        finally:
            seen.append((invocation.kind, str(invocation), box.runs, sys.exc_info()[0]))

    node = OneNode(Box, around=around)
    node.reply_to(Box.run, action="key")
    node.reply_to(Box.read, "items")
    assert seen == [
        ("command", "run(action='key')", 1, KeyError),
        ("query", "read('items')", 1, None),
    ]


def test_unit_test_needs_no_node_and_checks_arguments_and_state():
    box, numbers = Box(), [1]
    assert box.put(numbers) == numbers
    assert box.items["a"] is not numbers
    assert box.read("items")["a"] is not box.items["a"]
    with pytest.raises(TypeError, match=r"numbers\[0\] must be int"):
        box.put(["1"])
    with pytest.raises(TypeError, match=r"Box.items\['a'\]\[1\] must be int"):
        box.run("wrong item")


def outcome_of(call, *args):
    try:
        return call(*args)
    except Exception as error:  # noqa: BLE001 - it is compared
        return type(error), repr(error), type(error.__context__)


@pytest.mark.long
@pytest.mark.parametrize("method", [Box.run, Box.read])
def test_unit_test_has_the_outcomes_of_a_node(method):
    stricter = {"wrong item", "unstorable item"}
    skipped = {"memory", "recursion", "disk", "translated", "import"}
    for action in sorted(ACTIONS.keys() - stricter - skipped):
        box, node = Box(), OneNode(Box)
        assert outcome_of(method, box, action) == outcome_of(node.call, method, action)
        assert vars(box) == vars(node.instance)


def test_exception_in_a_unit_test_is_a_copy_that_shows_the_method():
    box = Box()
    with pytest.raises(ValueError, match="defaultdict") as raised:
        box.run("state in argument")
    assert raised.value.args[0] is not box.items
    assert raised.traceback[-1].name == "throw"


class Ledger(Replicated):
    lines: list[Any] = []

    def __init__(self):
        self.note("opened")

    @command
    def note(self, line: str) -> Any:
        self.lines.append(line)
        return self.lines

    @command
    def later(self, action: str) -> None:
        self.context.schedule(1, Ledger.tick)
        self.lines.append(print if action == "key" else action)
        ACTIONS[action](Box())

    @command
    def tick(self) -> Any:
        return iter(self.note("tick"))

    def upgrade(self, version):
        self.note("upgraded").append(version)


def test_unit_test_skips_a_command_as_all_nodes_would():
    ledger = Ledger()
    with pytest.raises(RecursionError):
        ledger.later("recursion")
    ledger.context.advance(1)
    assert ledger.lines == ["opened"]


def test_unit_test_copies_nothing_inside_a_timer_or_an_upgrade():
    ledger = Ledger()
    ledger.later("items")
    ledger.context.advance(1)
    ledger.upgrade(2)
    assert ledger.lines == ["opened", "items", "tick", "upgraded", 2]


def test_unit_test_checks_the_state_after_an_exception():
    with pytest.raises(UnstorableError, match=r"Ledger\.lines\[1\]"):
        Ledger().later("key")


def test_unit_test_rejects_an_initial_state_that_a_node_rejects():
    class Named(Box):
        name: uuid.UUID = field(default_factory=uuid.uuid4)

    for _ in range(2):
        with pytest.raises(TypeError, match=r"initial value of Named\.name varies"):
            Named().put([])


class Seeding:
    def seed(self):
        shared = [len(self.large())]
        self.keep(shared).append(0)
        shared.append(0)
        try:
            self.parse()
        except pydantic.ValidationError as error:
            self.numbers.append(error.error_count())

    __init__ = seed


class Seeded(Seeding, Replicated):
    numbers: list[int] = []

    @command
    def large(self) -> bytes:
        return bytes(MAX_RESULT_BYTES)

    @command
    def keep(self, numbers: list[int]) -> list[int]:
        self.numbers = numbers
        return numbers

    @command
    def parse(self) -> None:
        pydantic.TypeAdapter(int).validate_python("x")

    @command
    def try_out(self) -> int:
        return len(Seeded().large())


def test_call_from_init_copies_its_values_but_has_no_reply():
    """Existing logs are replayed on the initial state, so it must never change."""
    assert OneNode(Seeded).instance.numbers == Seeded().numbers == [MAX_RESULT_BYTES, 1]


def test_call_of_a_temporary_object_inside_a_command_has_no_reply():
    assert OneNode(Seeded).call(Seeded.try_out) == MAX_RESULT_BYTES
