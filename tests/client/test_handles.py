"""The methods of the Clerks and their handles, as far as they need no node."""

import inspect
import math
import subprocess
import sys
from pathlib import Path

import pytest

from quorate import AsyncClerk, Clerk, NotExecutedError
from quorate.runtime.net.local_ports import free_ports

ROOT = Path(__file__).parents[2]


@pytest.fixture
def clerk():
    with Clerk(f"127.0.0.1:{free_ports(1)[0]}") as clerk:
        yield clerk


@pytest.mark.long
@pytest.mark.processes
def test_mypy_sees_exact_types():
    pytest.importorskip("mypy")
    command = [sys.executable, "-m", "mypy", "tests/client/typed_example.py"]
    checked = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout


@pytest.mark.long
@pytest.mark.parametrize(
    ("use", "error", "text"),
    [
        (lambda c: c.list(1), TypeError, "key must be bytes"),
        (lambda c: c.list("k").push_back(["a"]), TypeError, "not list"),
        (lambda c: c.list("k").slice(0, 1.5), TypeError, "stop must be an int"),
        (lambda c: c.hash("k").update({}), ValueError, "at least one field"),
        (lambda c: c.set("k").sample(-1), ValueError, "negative"),
        (lambda c: c.sorted_set("k").put("a", math.nan), ValueError, "not nan"),
        (lambda c: c.sorted_set("k").put("a", "1"), TypeError, "score must be a number"),
        (lambda c: c.sorted_set("k").put("a", 1, only_if="GT"), ValueError, "higher"),
        (lambda c: c.places("k").put("a", longitude=0, latitude=90), ValueError, "latitude"),
        (lambda c: c.list("k", timeout=0).pop_front(), NotExecutedError, "deadline"),
        (lambda c: c.transaction(lambda t: t.set("k")).add("a"), RuntimeError, "has ended"),
    ],
)
def test_wrong_calls(clerk, use, error, text):
    with pytest.raises(error, match=text):
        use(clerk)


@pytest.mark.long
@pytest.mark.parametrize(
    ("change", "error", "text"),
    [
        (lambda t: (t.set("k").add("a"), t.set("k").length()), RuntimeError, "before you write"),
        (lambda t: (t.delete("k"), t.set("j").union("k")), RuntimeError, "before you write"),
        (lambda t: (t.distinct("k").add("a"), t.get("k")), RuntimeError, "before you write"),
        (lambda t: t.set("k").pop().result, RuntimeError, "not been executed"),
        (lambda t: bool(t.set("k").add("a")), TypeError, "neither true nor false"),
        (lambda t: t.set("k", timeout=1), TypeError, "one timeout"),
    ],
)
def test_wrong_transactions(clerk, change, error, text):
    with pytest.raises(error, match=text):
        clerk.transaction(change)


def test_methods_on_keys_are_ordinary_functions():
    """Programs replace a Clerk in their own tests with `unittest.mock.create_autospec`."""
    assert inspect.isfunction(vars(Clerk)["put"])
    assert not inspect.iscoroutinefunction(Clerk.put)
    assert inspect.iscoroutinefunction(AsyncClerk.put)
    assert AsyncClerk.put.__doc__ == Clerk.put.__doc__ is not None


@pytest.mark.parametrize("kind", [Clerk, AsyncClerk])
def test_help_shows_the_result_of_a_method(kind):
    assert inspect.signature(kind.get_or_none).return_annotation == bytes | None
    assert inspect.get_annotations(kind.delete)["return"] is bool
