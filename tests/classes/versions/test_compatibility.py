"""Which releases of a class may keep the data of a declared version."""

import re
import textwrap

import pytest
from tests.classes.versions.releases import first_release, second_release

from quorate.classes.replicated import definition_of
from quorate.classes.versions import check_declaration, own_version
from quorate.replica.state_machine import IncompatibleClassError

SOURCE = """
    from dataclasses import dataclass, field
    from enum import Enum
    from typing import Annotated
    from quorate import Replicated, command, query, since

    class Color(Enum):
        RED = 1

    @dataclass
    class Item:
        size: int = 1
        colors: list[Color] = field(default_factory=list)

    class Shop(Replicated, version=1):
        items: dict[str, Item] = {}
        limits: list[int] = [5]

        @command
        def add(self, name: str, size: int = 1) -> None:
            self.items[name] = Item(size)

        @query
        def count(self) -> int:
            return len(self.items)
"""


def definition(old="", new="", version=1):
    assert old in SOURCE
    source = SOURCE.replace(old, new).replace("version=1", f"version={version}")
    names = {"__name__": __name__}
    exec(textwrap.dedent(source), names)
    return definition_of(next(names[name] for name in ("Shop", "Store") if name in names))


STORED = own_version(definition()).declaration


@pytest.mark.long
@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize(
    ("old", "new", "difference"),
    [
        ("list[int]", "list[float]", "the attribute limits was `list[int] = "),
        ("[5]", "[6]", "the attribute limits was"),
        ("limits: list[int] = [5]", "", "the attribute limits is missing"),
        ("= [5]", "= [5]; sold: int = 0", "the attribute sold is new"),
        ("size: int = 1\n", "size: int = 2\n", "Item.size was `int = 1`, and is `int = 2`"),
        ("size: int = 1\n", "size: int = 1; age: int = 0\n", "the field Item.age is new"),
        ("@dataclass\n", "@dataclass(frozen=True)\n", "the record Item has become"),
        ("RED", "ROSE", "the member Color.RED is missing"),
        ("@command", "@query", "the command add is missing"),
        ("@query", "@command", "the command count is new"),
        ("size: int = 1)", "size: int = 2)", "the parameter size of add was `int = 1 at"),
        ("size: int = 1)", "*, size: int = 1)", "is `int = 1 by keyword`"),
        ("size: int = 1)", "size: int = 1, age: int = 0)", "the parameter age of add is new"),
    ],
)
def test_a_change_without_a_mark_is_refused(old, new, difference, version):
    with pytest.raises(IncompatibleClassError, match=re.escape(difference)) as raised:
        check_declaration(definition(old, new, version), STORED)
    assert "class Shop(Replicated, version=2)" in str(raised.value)


def test_a_new_parameter_must_not_move_an_old_one():
    moved = definition("size: int = 1)", "age: Annotated[int, since(2)] = 0, size: int = 1)", 2)
    with pytest.raises(
        IncompatibleClassError, match="at position 2`, and is `int = 1 at position 3"
    ):
        check_declaration(moved, STORED)


def test_a_new_member_of_an_enum_needs_a_new_version():
    assert check_declaration(definition("RED = 1", "BLUE = 1; RED = 2", 2), STORED) == 1
    with pytest.raises(IncompatibleClassError, match=r"the member Color\.BLUE is new"):
        check_declaration(definition("RED = 1", "RED = 1; BLUE = 2"), STORED)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("count(self)", "number(self, start: int)"),
        ("Item(size)", "Item(size=size)"),
        ("Shop(Replicated, version=1):", 'Store(Replicated):\n        __qualname__ = "Shop"'),
    ],
)
def test_queries_and_bodies_are_not_declared(old, new):
    assert own_version(definition(old, new)).declaration == STORED


def test_another_class_is_refused():
    with pytest.raises(IncompatibleClassError, match="belongs to the class Shop, not to Store"):
        check_declaration(definition("Shop", "Store"), STORED)


def test_a_later_release_keeps_earlier_data_but_not_the_reverse():
    first, second = (own_version(definition_of(each())) for each in (first_release, second_release))
    assert second.check(first.declaration) == 1
    with pytest.raises(IncompatibleClassError, match="start a release with version 2 or later"):
        first.check(second.declaration)
