"""Checks a value and all that it contains against an annotation."""

from collections.abc import Iterable, Iterator
from itertools import chain

from quorate.classes.values.annotations import Annotation, Part, UnionAnnotation
from quorate.classes.values.catalog import TypeCatalog
from quorate.classes.values.kinds import ATOMS, type_name
from quorate.classes.values.records import RecordKind


def check_value(value: object, annotation: Annotation, catalog: TypeCatalog, place: str) -> int:
    """Checks a value, at any depth and with any cycles. Unstorable parts are left to the codec.

    Returns:
        The latest version that adds a field of which the value makes use; at least 1.

    Raises:
        TypeError: names the first part that does not fit, by its way from `place`.
    """
    if type(value) in annotation.atoms:
        return 1
    check = _ValueCheck(catalog)
    mismatch = check.find_mismatch((str, place, value, annotation))
    if mismatch is not None:
        raise TypeError(mismatch)
    return check.version


def describe_mismatch(place: str, value: object, annotation: Annotation) -> str:
    return f"{place} must be {annotation.text}, not {type_name(type(value))}"


class _ValueCheck:
    def __init__(self, catalog: TypeCatalog) -> None:
        self.version = 1
        self._catalog = catalog
        self._visited: dict[tuple[int, int], None] = {}  # ordered, so a trial can be undone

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
                    place = "".join(way(key) for way, key, _, _ in (*path, part))
                    return describe_mismatch(place, value, annotation)
                if (id(value), id(fitting)) not in self._visited:
                    self._visited[id(value), id(fitting)] = None
                    path.append(part)
                    levels.append(iter(self._parts(value, fitting)))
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
            if type(option) is Annotation or self._fits(value, option):
                return option
        return options[-1] if options else None

    def _fits(self, value: object, annotation: Annotation) -> bool:
        visited = len(self._visited)
        if self.find_mismatch((str, "", value, annotation)) is None:
            return True
        while len(self._visited) > visited:
            self._visited.popitem()
        return False

    def _parts(self, value: object, annotation: Annotation) -> Iterable[Part]:
        if type(value) in ATOMS:
            return annotation.parts(value)
        kind = self._catalog.find(type(value))
        if isinstance(kind, RecordKind):
            return chain(annotation.parts(value), self._fields(value, kind))
        return () if kind is None else annotation.parts(value)  # it may be an endless iterator

    def _fields(self, value: object, kind: RecordKind) -> Iterator[Part]:
        """Yields the fields of a record by its own class, which may be a subclass."""
        for name, field in kind.fields.items():
            if hasattr(value, name):
                part = getattr(value, name)
                if field.since > self.version and not field.is_default(part):
                    self.version = field.since
                yield ".{}".format, name, part, field.annotation
