"""Represents type annotations as objects that check values at runtime. `catalog` builds them.

They follow a type checker's rules: an int is a float, a bool is an int, and an instance of a
subclass is an instance of its base class.
"""

import inspect
import typing
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import repeat
from typing import Any

from quorate.classes.values.kinds import ATOMS, type_name, way_to_item

Part = tuple[Callable[[Any], str], Any, Any, "Annotation"]
"""A nested value to check: a path formatter, its argument, the value, and the value's annotation.

The path, such as `[3]`, is formatted only for an error message.
"""


class Annotation:
    """Accepts the instances of some classes, whatever they contain."""

    def __init__(self, text: str, *classes: type) -> None:
        self.text = text
        """The annotation as a user would write it.

        This text is compared between releases, so alternatives are sorted: the caches in `typing`
        may return an equal annotation with a different order.
        """
        self.atoms = frozenset(atom for atom in ATOMS if issubclass(atom, classes))
        """The primitive types that are accepted without further checks."""
        self._classes = classes

    def accepts(self, value: object) -> bool:
        """Whether the value matches, ignoring nested values. The cost is independent of size."""
        return isinstance(value, self._classes)

    def parts(self, value: Any) -> Iterable[Part]:  # noqa: ARG002 - for subclasses
        """Returns the parts of an accepted value, each with its annotation."""
        return ()


class LiteralAnnotation(Annotation):
    def __init__(self, values: Sequence[object]) -> None:
        super().__init__(f"Literal[{', '.join(sorted(map(repr, values)))}]")
        self._values = values

    def accepts(self, value: object) -> bool:
        return any(type(value) is type(each) and value == each for each in self._values)


class CollectionAnnotation(Annotation):
    def __init__(self, text: str, cls: type, item: Annotation) -> None:
        super().__init__(text, cls)
        self._item = item

    def parts(self, value: Any) -> Iterable[Part]:
        if self._item.atoms.issuperset(map(type, value)):
            return ()
        if isinstance(value, Sequence):
            return ((way_to_item, at, item, self._item) for at, item in enumerate(value))
        return ((str, "{...}", item, self._item) for item in value)


class TupleAnnotation(Annotation):
    """A tuple of a fixed length."""

    def __init__(self, items: Sequence[Annotation]) -> None:
        super().__init__(f"tuple[{', '.join(item.text for item in items) or '()'}]")
        self._items = items

    def accepts(self, value: object) -> bool:
        return isinstance(value, tuple) and len(value) == len(self._items)

    def parts(self, value: Any) -> Iterable[Part]:
        return zip(repeat(way_to_item), range(len(value)), value, self._items)


class MappingAnnotation(Annotation):
    def __init__(self, text: str, cls: type, key: Annotation, item: Annotation) -> None:
        super().__init__(text, cls)
        self._key, self._item = key, item

    def parts(self, value: Mapping[Any, Any]) -> Iterator[Part]:
        for key, item in value.items():
            yield str, ".keys()", key, self._key
            yield way_to_item, key, item, self._item


class TypedDictAnnotation(Annotation):
    """A TypedDict. `items` is filled afterwards, because an item may have the dict's own type."""

    def __init__(self, cls: type, required: set[str]) -> None:
        super().__init__(type_name(cls))
        self.items: dict[str, Annotation] = {}
        self._required = required

    def accepts(self, value: object) -> bool:
        return isinstance(value, dict) and self._required <= value.keys() <= self.items.keys()

    def parts(self, value: Mapping[str, Any]) -> Iterable[Part]:
        return ((way_to_item, key, item, self.items[key]) for key, item in value.items())


class UnionAnnotation(Annotation):
    def __init__(self, options: Sequence[Annotation]) -> None:
        texts = sorted({option.text for option in options}, key=lambda text: (text == "None", text))
        super().__init__(" | ".join(texts))
        self.atoms = frozenset[type]().union(*(option.atoms for option in options))
        self.options = options

    def accepts(self, value: object) -> bool:
        return any(option.accepts(value) for option in self.options)


class AnyAnnotation(Annotation):
    """Accepts any value, but still visits nested values, since records have annotations too."""

    def parts(self, value: Any) -> Iterable[Part]:
        if isinstance(value, dict):
            return MappingAnnotation("", dict, self, self).parts(value)
        if type(value) in {list, tuple, set, frozenset, deque}:
            return CollectionAnnotation("", object, self).parts(value)
        return ()


ANYTHING = AnyAnnotation("Any", object)


def hints_of(owner: type | Callable[..., Any]) -> dict[str, Any]:
    """Returns the evaluated annotations of a class or function, or raises `TypeError`."""
    try:
        try:
            return typing.get_type_hints(owner, include_extras=True)
        except NameError:
            if not inspect.isclass(owner):
                raise
            # A class that is defined in a function can still refer to itself.
            return typing.get_type_hints(owner, None, {owner.__name__: owner}, include_extras=True)
    except NameError as error:
        raise TypeError(
            f"an annotation of {owner.__qualname__} cannot be evaluated ({error}): define or "
            "import the name at the top level of its module, outside `if TYPE_CHECKING`"
        ) from None
