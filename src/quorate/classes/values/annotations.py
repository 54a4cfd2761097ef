"""Annotations in the form in which values are checked against them.

The rules are those of a type checker: an int is a float, a bool is an int, and an instance of a
subclass is an instance of its base.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import repeat
from typing import Any

from quorate.classes.values.kinds import ATOMS, type_name

Part = tuple[str, Any, Any, "Annotation"]
"""A format for the way to a part of a value, its argument, the part, and the part's annotation."""


class Annotation:
    """Accepts the instances of some classes, whatever they contain.

    Attributes:
        text: the annotation as a user would write it.
        atoms: the types of atoms that need no further check.
    """

    def __init__(self, text: str, *classes: type) -> None:
        self.text = text
        self.atoms = frozenset(atom for atom in ATOMS if issubclass(atom, classes))
        self._classes = classes

    def accepts(self, value: object) -> bool:
        """Whether the value fits, apart from its parts. The cost does not depend on its size."""
        return isinstance(value, self._classes)

    def parts(self, value: Any) -> Iterable[Part]:  # noqa: ARG002 - for subclasses
        """Returns the parts of an accepted value, each with its annotation."""
        return ()


ANYTHING = Annotation("Any", object)


class LiteralAnnotation(Annotation):
    def __init__(self, values: Sequence[object]) -> None:
        super().__init__(f"Literal[{', '.join(map(repr, values))}]")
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
        way = "[{}]" if isinstance(value, Sequence) else "{{...}}"
        return ((way, at, item, self._item) for at, item in enumerate(value))


class TupleAnnotation(Annotation):
    """A tuple of a fixed length."""

    def __init__(self, items: Sequence[Annotation]) -> None:
        super().__init__(f"tuple[{', '.join(item.text for item in items) or '()'}]")
        self._items = items

    def accepts(self, value: object) -> bool:
        return isinstance(value, tuple) and len(value) == len(self._items)

    def parts(self, value: Any) -> Iterable[Part]:
        return zip(repeat("[{}]"), range(len(value)), value, self._items)


class MappingAnnotation(Annotation):
    def __init__(self, text: str, cls: type, key: Annotation, item: Annotation) -> None:
        super().__init__(text, cls)
        self._key, self._item = key, item

    def parts(self, value: Mapping[Any, Any]) -> Iterator[Part]:
        for key, item in value.items():
            yield ".keys()", None, key, self._key
            yield "[{!r}]", key, item, self._item


class TypedDictAnnotation(Annotation):
    """Attributes: `items` is filled later, because an item may have the type of its own dict."""

    def __init__(self, cls: type, required: set[str]) -> None:
        super().__init__(type_name(cls))
        self.items: dict[str, Annotation] = {}
        self._required = required

    def accepts(self, value: object) -> bool:
        return isinstance(value, dict) and self._required <= value.keys() <= self.items.keys()

    def parts(self, value: Mapping[str, Any]) -> Iterable[Part]:
        return (("[{!r}]", key, item, self.items[key]) for key, item in value.items())


class UnionAnnotation(Annotation):
    def __init__(self, options: Sequence[Annotation]) -> None:
        super().__init__(" | ".join(option.text for option in options))
        self.atoms = frozenset[type]().union(*(option.atoms for option in options))
        self.options = options

    def accepts(self, value: object) -> bool:
        return any(option.accepts(value) for option in self.options)
