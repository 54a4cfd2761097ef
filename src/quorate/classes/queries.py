"""Guards the state against queries, which run on one node only."""

from collections import defaultdict
from collections.abc import Callable
from typing import Any

from quorate.classes.definition import ClassDefinition
from quorate.classes.errors import UnstorableError


def run_query(
    function: Callable[..., object], instance: object, args: tuple[Any, ...], kwargs: dict[str, Any]
) -> object:
    """Runs a query, and removes the keys that it has added to defaultdicts by reading them."""
    sizes = [(value, len(value)) for value in vars(instance).values() if type(value) is defaultdict]
    try:
        return function(instance, *args, **kwargs)
    finally:
        for mapping, size in sizes:
            while len(mapping) > size:
                mapping.popitem()


class ChangeWatch:
    """Finds out whether a query changes a small state. Make it just before the query."""

    def __init__(self, definition: ClassDefinition, instance: object) -> None:
        self._definition, self._instance = definition, instance
        self._before = self._encode()

    def error_after(self, name: str) -> RuntimeError | None:
        if self._before is None or self._before == self._encode():
            return None
        return RuntimeError(
            f"the query {self._definition.name}.{name} has changed the state, which makes nodes "
            "differ: mark it with @command, or change a copy"
        )

    def _encode(self) -> list[bytes] | None:
        try:
            return self._definition.encode_if_small(self._instance)
        except UnstorableError:  # reported after the command that has stored the value
            return None
