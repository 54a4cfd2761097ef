"""Generates the method lists in the Python API reference from the methods' docstrings."""

import inspect
import re
from collections.abc import Callable
from pathlib import Path
from types import MethodType

from scripts.reference import REFERENCE

import quorate
from quorate import Clerk, CommandContext
from quorate.testing import TemporaryCluster, TemporaryNode

PAGE = REFERENCE / "python.md"
LIST = re.compile(r"^(`(\w+)` has:\n\n)(?:- .*\n)*", re.MULTILINE)
"""Matches the line that names a class, and the method list below it."""
MAX_WORDS = 36
"""If a docstring is longer than this, only its first paragraph is shown."""
HANDLES = ("list", "hash", "set", "sorted_set", "places", "distinct", "stream")
RETURNED_CLASSES = (
    quorate.Transaction,
    quorate.Subscription,
    quorate.Lock,
    quorate.HeldLock,
    quorate.Election,
    quorate.Changes,
    quorate.Mirror,
)
"""The classes of the objects that a Clerk creates, apart from handles and plain results."""
RESULT_TYPES = (
    quorate.Scored,
    quorate.StreamItem,
    quorate.PendingItem,
    quorate.ClaimedItems,
    quorate.Coordinates,
    quorate.Nearby,
    quorate.ChannelMessage,
    quorate.MessageGap,
    quorate.ElectedLeader,
    quorate.Change,
    quorate.Position,
    quorate.Listing,
    quorate.FeedInfo,
)


def row(name: str, method: Callable[..., object], hidden: str = "timeout") -> str:
    """Returns the signature without types and `hidden`, and the docstring up to its sections."""
    parameters = [
        parameter.replace(annotation=parameter.empty)
        for parameter in inspect.signature(method).parameters.values()
        if parameter.name != hidden
    ]
    text = re.split(r"\n\n\w+:\n", inspect.getdoc(method) or "")[0]
    assert text, f"{name} has no docstring"
    if len(text.split()) > MAX_WORDS:
        text = text.partition("\n\n")[0]
    return f"- `{name}{inspect.Signature(parameters)}`: {' '.join(text.split())}\n"


def rows(instance: object) -> str:
    methods = inspect.getmembers(instance, inspect.ismethod)
    return "".join(
        row(name, method)
        for name, method in methods
        if not name.startswith("_") and name not in HANDLES
    )


def rows_of_class(cls: type) -> str:
    """Returns a class's properties and methods in source order, with those of Quorate's bases."""
    members = {
        name: member
        for base in reversed(cls.__mro__)
        if base.__module__.startswith("quorate.")
        for name, member in vars(base).items()
        if not name.startswith("_") and name not in HANDLES
    }
    return "".join(
        f"- `{name}`: {' '.join((inspect.getdoc(member) or '').split())}\n"
        if isinstance(member, property)
        else row(name, MethodType(member, cls), hidden="")
        for name, member in members.items()
    )


def row_of_result(cls: type) -> str:
    """Returns a result type's fields and its whole docstring, which may explain the fields."""
    text = (inspect.getdoc(cls) or "").replace("Attributes:", "")
    text = re.sub(r"^    (\w+):", r"`\1`:", text, flags=re.MULTILINE)
    fields = ", ".join(inspect.signature(cls).parameters)
    return f"- `{cls.__name__}({fields})`: {' '.join(text.split())}\n"


def pages() -> dict[Path, str]:
    with Clerk("127.0.0.1:7001") as clerk:  # a Clerk does not connect until its first call
        instances = [clerk, *(getattr(clerk, kind)("key") for kind in HANDLES)]
        lists = {type(instance).__name__: rows(instance) for instance in instances}
    classes = (*RETURNED_CLASSES, CommandContext, TemporaryCluster, TemporaryNode)
    lists |= {cls.__name__: rows_of_class(cls) for cls in classes}
    lists["quorate"] = "".join(map(row_of_result, RESULT_TYPES))
    text = LIST.sub(lambda found: found[1] + lists.pop(found[2]), PAGE.read_text("utf-8"))
    assert not lists, f"{PAGE} has no list for {list(lists)}"
    return {PAGE: text}
