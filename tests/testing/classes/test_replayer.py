"""A class is refused at once if another process would get a different one, or none."""

import pytest

from quorate.testing.classes.replayer import import_class, source_of


def with_function(change):
    class Local:
        def method(self):
            return change(1)

    return Local


def with_variable_of_a_helper(limit):
    def helper():
        return limit

    class Local:
        def method(self):
            return helper()

    return Local


def with_default(limit):
    class Local:
        size = limit

    return Local


def with_two_of_one_name():
    class Local: ...

    first = Local

    class Local: ...

    return first


class Bank: ...


class LaterBank:
    __qualname__ = "Bank"


MADE = with_default(2)


@pytest.mark.parametrize("cls", [Bank, LaterBank, MADE])
def test_class_is_found_by_its_variable_in_the_module(cls):
    assert import_class(source_of(cls)) is cls


@pytest.mark.parametrize(
    ("cls", "problem"),
    [
        (with_function(abs), "uses the variable `change`"),
        (with_variable_of_a_helper(1), "uses the variable `limit`"),
        (with_default(1), "uses the variable `limit`"),
        (with_two_of_one_name(), "cannot be found by its name"),
    ],
)
def test_class_that_no_other_process_can_define_is_refused(cls, problem):
    with pytest.raises(TypeError, match=f"{problem}.*top level of a module"):
        source_of(cls)


def test_local_class_may_use_definitions_and_imports_of_its_function():
    import math  # noqa: PLC0415

    shared = []

    def client():
        shared.append(1)

    def helper(number):
        return math.isqrt(number)

    class Local:
        def method(self, shared):
            return Local and helper(shared)

    assert import_class(source_of(Local))().method(9) == 3
