"""Checks a value and all that it contains against an annotation."""

from collections.abc import Iterable, Iterator
from itertools import chain

from quorate.classes.values.annotations import Annotation, Part, UnionAnnotation
from quorate.classes.values.catalog import TypeCatalog
from quorate.classes.values.kinds import type_name
from quorate.classes.values.records import RecordKind


def check_value(value: object, annotation: Annotation, catalog: TypeCatalog, place: str) -> int:
    """Checks a value, at any depth of nesting and with any cycles.

    Returns:
        The latest version that adds a field of which the value makes use; at least 1.

    Raises:
        TypeError: names the first part that does not fit, by its way from `place`.
    """
    if type(value) in annotation.atoms:
        return 1
    check = _ValueCheck(catalog, set())
    mismatch = check.find_mismatch(("{}", place, value, annotation))
    if mismatch is not None:
        raise TypeError(mismatch)
    return check.version


def describe_mismatch(place: str, value: object, annotation: Annotation) -> str:
    return f"{place} must be {annotation.text}, not {type_name(type(value))}"


class _ValueCheck:
    def __init__(self, catalog: TypeCatalog, visited: set[tuple[int, int]]) -> None:
        self.version = 1
        self._catalog = catalog
        self._visited = visited

    def find_mismatch(self, root: Part) -> str | None:
        path: list[Part] = []
        levels: list[Iterator[Part]] = [iter([root])]
        while levels:
            for part in levels[-1]:
                _, _, value, annotation = part
                if type(value) in annotation.atoms:
                    continue
                fitting = self._fitting(value, annotation)
                if fitting is None:
                    place = "".join(way.format(key) for way, key, _, _ in (*path, part))
                    return describe_mismatch(place, value, annotation)
                if (id(value), id(fitting)) not in self._visited:
                    self._visited.add((id(value), id(fitting)))
                    path.append(part)
                    levels.append(chain(fitting.parts(value), self._fields(value)))
                    break
            else:
                levels.pop()
                del path[-1:]
        return None

    def _fitting(self, value: object, annotation: Annotation) -> Annotation | None:
        """Returns the annotation for the parts of a value: of a union, the option that fits."""
        if not isinstance(annotation, UnionAnnotation):
            return annotation if annotation.accepts(value) else None
        options = [option for option in annotation.options if option.accepts(value)]
        for option in options[:-1]:  # as in `list[int] | list[str]`, where the items decide
            trial = _ValueCheck(self._catalog, set(self._visited))
            if trial.find_mismatch(("", None, value, option)) is None:
                return option
        return options[-1] if options else None

    def _fields(self, value: object) -> Iterable[Part]:
        """Yields the fields of a record by its own class, which may be a subclass."""
        kind = self._catalog.find(type(value))
        if not isinstance(kind, RecordKind):
            return
        for name, field in kind.fields.items():
            if hasattr(value, name):
                part = getattr(value, name)
                if not field.is_left_out(part):
                    self.version = max(self.version, field.since)
                yield ".{}", name, part, field.annotation
