"""A class is checked before it runs, and arguments before they are proposed."""

# ruff: noqa: RUF012 - each instance gets a copy of a default

import functools
import itertools
import subprocess
import sys
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from io import StringIO
from pathlib import Path
from typing import Annotated, Any, ClassVar, Literal, NewType, NotRequired, TypedDict

import msgspec
import pytest
from tests.classes.driver import OneNode

from quorate import Replicated, command, query, since

ROOT = Path(__file__).parents[2]
UserId = NewType("UserId", str)


class Options(TypedDict):
    size: int
    children: NotRequired[list[Options]]


@dataclass
class Item:
    count: int = 0
    note: Annotated[str, since(2)] = ""


@dataclass(unsafe_hash=True)
class Hashed:
    count: int


@dataclass
class WithFile:
    file: StringIO


class Validated(msgspec.Struct):
    def __post_init__(self):
        pass


def class_with(hint=int, default=0, **members):
    namespace = {"__annotations__": {"value": hint}, "value": default, **members}
    return type("Sample", (Replicated,), namespace, version=2)


def prepare(hint, value):
    def put(self, value): ...

    put.__annotations__["value"] = hint
    cls = class_with(put=command(put))
    return OneNode(cls).host.prepare(cls.put, (value,), {})


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (float, 1),
        (UserId | None, None),
        (Literal["a", 1], 1),
        (Sequence[int], (1, 2)),
        (Mapping[str, tuple[int, ...]], {"a": (1, 2)}),
        (list[int] | list[str], ["a"]),
        (Options, {"size": 1, "children": [{"size": 2}]}),
        (Any, {"a": [b""]}),
    ],
    ids=str,
)
def test_fitting_argument_is_accepted(hint, value):
    assert prepare(hint, value).since == 1


@pytest.mark.parametrize(
    ("hint", "value", "text"),
    [
        (int, "5", r"Sample\.put\(\): value must be int, not str"),
        (str | None | int, 1.0, r"must be int \| str \| None, not float"),
        (Literal[1], True, r"must be Literal\[1\], not bool"),
        (list[int], (1,), r"must be list\[int\], not tuple"),
        (tuple[int, str], (1,), r"must be tuple\[int, str\]"),
        (dict[str, list[Item]], {"a": [Item(None)]}, r"value\['a'\]\[0\]\.count must be int"),
        (dict[str, int], {1: 1}, r"value\.keys\(\) must be str"),
        (list[int] | list[str], [1, "a"], r"value\[0\] must be str"),
        (Options, {}, "must be Options"),
        (Options, {"size": 1, "children": [{"size": ""}]}, r"\[0\]\['size'\] must be int"),
        (Iterable[int], itertools.count(), r"put\(\): value cannot be stored.* of type count"),
    ],
    ids=range(11),
)
def test_wrong_argument_is_refused_with_its_place(hint, value, text):
    with pytest.raises(TypeError, match=text):
        prepare(hint, value)


def test_alias_may_be_generic_and_recursive():
    type Tree[T] = list[T | Tree[T]]
    assert prepare(Tree[Item], [Item(), [Item()]]).since == 1


def test_annotation_may_name_a_class_that_is_defined_later():
    class Early(Replicated):
        value: Late | None = None

    @dataclass
    class Late:
        count: int

    assert Early().value is None


def test_call_needs_the_version_of_each_field_that_it_uses():
    assert prepare(Item, Item(1)).since == 1
    assert prepare(Item, Item(note="a")).since == 2
    assert prepare(Item | list[Any], [{1: Item(note="a")}]).since == 2


@pytest.mark.parametrize(
    ("hint", "default", "text"),
    [
        (list[StringIO], [], "Sample.value: StringIO cannot be stored"),
        (WithFile | None, None, "WithFile.file: StringIO cannot be stored"),
        (Callable[[], int] | None, None, "Callable.* cannot be stored"),
        (Exception | None, None, "Exception cannot be stored"),
        (Hashed | None, None, "make it frozen"),
        (Validated | None, None, "Struct with __post_init__"),
        ("Missing", None, "'Missing' is not defined"),
        (int, None, "Sample.value must be int, not NoneType"),
        (int, field(), "Sample.value has no value"),
        (dict[str, int], defaultdict(lambda: 0), "Sample.value cannot be stored"),
        (int, field(default_factory=itertools.count().__next__), "initial value .* varies"),
        (Annotated[int, since(3)], 0, r"write `class Sample\(Replicated, version=3\)`"),
        (Annotated[int, since(2)] | None, None, "around the whole annotation"),
    ],
    ids=range(13),
)
def test_wrong_attribute_is_refused_at_the_start(hint, default, text):
    with pytest.raises(TypeError, match=text):
        OneNode(class_with(hint, default))


async def waiting(self): ...


def generating(self):
    yield self


def unannotated(self, amount): ...


def sharing(self, items: list[int] = []): ...  # noqa: B006


def plain(self): ...


@pytest.mark.parametrize(
    ("members", "text"),
    [
        (lambda: {"jobs": {}}, "Sample.jobs needs an annotation"),
        (lambda: {"version": 2}, "a name that Replicated uses"),
        (lambda: {"run": command(waiting)}, "cannot be async"),
        (lambda: {"run": query(generating)}, "cannot be a generator"),
        (lambda: {"run": command(query(plain))}, "marked twice"),
        (lambda: {"run": property(query(plain))}, "cannot be a property"),
        (lambda: {"run": staticmethod(command(plain))}, "cannot be a staticmethod"),
        (lambda: {"run": functools.cache(query(plain))}, "is marked, so it cannot be"),
        (lambda: {"run": functools.cached_property(plain)}, "is a cached_property"),
        (lambda: {"run": command(unannotated)}, "'amount' of Sample.run needs an annotation"),
        (lambda: {"run": command(sharing)}, "mutable default"),
        (lambda: {"upgrade": command(plain)}, "make it a plain method"),
    ],
    ids=range(12),
)
def test_wrong_member_is_refused_at_the_start(members, text):
    with pytest.raises(TypeError, match=text):
        OneNode(class_with(**members()))


class Log(Replicated):
    LIMIT: ClassVar[int] = 3
    lines: list[str] = []

    @command
    def add(self, line: str, *more: str, times: int = 1, **tags: int) -> int:
        self.lines += [line, *more, *tags] * times
        return len(self.lines)

    def helper(self): ...


class LoudLog(Log):
    added: int

    def __init__(self):
        self.added = 0

    @command
    def add(self, line: str) -> int:
        self.added += 1
        return super().add(line.upper(), "!")


def test_arguments_are_passed_as_in_python():
    node = OneNode(Log)
    assert node.call(Log.add, "a", "b", times=2, c=1) == 6
    assert node.call(Log.add, line="d") == 7


@pytest.mark.parametrize(
    ("method", "args", "kwargs", "text"),
    [
        (Log.add, (), {}, r"Log\.add\(\): missing a required argument: 'line'"),
        (Log.add, ("a", 1), {}, "more must be str"),
        (Log.add, ("a",), {"tag": ""}, "tags must be int"),
        (Log.helper, (), {}, "Log.helper is not a method of Log that is marked"),
        (LoudLog.add, ("a",), {}, "is not a method of Log"),
        (Log().add, ("a",), {}, "pass the method of the class, Log.add"),
        ("add", ("a",), {}, "'add' is not a method"),
    ],
    ids=range(7),
)
def test_wrong_call_is_refused(method, args, kwargs, text):
    with pytest.raises(TypeError, match=text):
        OneNode(Log).host.prepare(method, args, kwargs)


def test_subclass_inherits_state_and_overrides_commands():
    node = OneNode(LoudLog)
    node.call(Log.add, "a")
    node.restart()
    assert vars(node.instance) == {"lines": ["A", "!"], "added": 1}
    assert Log().lines == []


def test_override_needs_its_mark():
    with pytest.raises(TypeError, match="overrides a method of Log: add @command"):
        type("Quiet", (Log,), {"add": plain})


@pytest.mark.long
@pytest.mark.processes
def test_mypy_sees_arguments_and_results():
    pytest.importorskip("mypy")
    arguments = [sys.executable, "-m", "mypy", "tests/classes/typed_example.py"]
    checked = subprocess.run(arguments, cwd=ROOT, capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout


def test_example_of_the_manual_runs():
    page = (ROOT / "docs/develop/embedding/classes.md").read_text()
    exec(page.partition("```python\n")[2].partition("```")[0], {"__name__": __name__})
