"""Tracks the types that a replicated class can store, and checks values against annotations.

Reading an annotation registers the classes in it as storable. A check then walks through a value's
containers, and uses the catalog to walk through the fields of records, such as dataclasses.
"""

import contextlib
import dataclasses
import types
import typing
from collections import Counter, abc
from collections.abc import Iterable, Iterator
from enum import Enum
from itertools import chain
from typing import Annotated, Any, Literal, NewType, NotRequired, Required, TypeVar

from quorate.classes.errors import ResultLostError, UnstorableError
from quorate.classes.marks import AddedIn
from quorate.classes.values import libraries
from quorate.classes.values.annotations import (
    ANYTHING,
    Annotation,
    CollectionAnnotation,
    LiteralAnnotation,
    MappingAnnotation,
    Part,
    TupleAnnotation,
    TypedDictAnnotation,
    UnionAnnotation,
    hints_of,
)
from quorate.classes.values.kinds import (
    ATOMS,
    STANDARD_KINDS,
    CollectionKind,
    DefaultdictKind,
    EnumKind,
    MappingKind,
    ValueKind,
    type_name,
)
from quorate.classes.values.records import (
    UNSET,
    DeclaredField,
    Default,
    RecordKind,
    defaults_of,
    record_kind_of,
)
from quorate.replica.state_machine import IncompatibleClassError

_NUMBERS: dict[object, tuple[type, ...]] = {float: (float, int), complex: (complex, float, int)}
_WRAPPERS = (Annotated, Required, NotRequired, typing.Final)
_ABSTRACT_MAPPINGS = (abc.Mapping, abc.MutableMapping)
_ABSTRACT_COLLECTIONS = (
    abc.Iterable, abc.Collection, abc.Sequence, abc.MutableSequence, abc.Set, abc.MutableSet,
)  # fmt: skip
_LIBRARIES = {"abc", "builtins", "collections", "enum", "msgspec", "numbers", "typing"}
"""An unstorable class from these packages cannot serve as the base of a family of records."""
_ADVICE = "use a dataclass, NamedTuple, Struct, Enum or built-in type"
"""Stored replies may contain this text, so it must never change. `advising` adds to it."""


@contextlib.contextmanager
def advising() -> Iterator[None]:
    """Adds advice to an error about an unstorable type before the error reaches the caller."""
    try:
        yield
    except (UnstorableError, ResultLostError) as error:
        if str(error).endswith(_ADVICE):
            error.add_note(
                "A model of pydantic 2, an attrs class, a path or an IP address is stored if an "
                "annotation names its class. Inside a method, use timezone or ZoneInfo as tzinfo."
            )
        raise


class TypeCatalog:
    """The storable types: standard library types, and user types that appear in annotations.

    Subclasses of those user types are storable too. They may be defined after the replicated class,
    so the catalog searches for them again whenever a type or name is unknown. The search may run in
    any thread, because a kind is fully built before it is added.

    Args:
        declared: a catalog to extend. The new catalog also accepts records and enums that appear in
            no annotation, because results and exception arguments may contain them.
    """

    def __init__(self, declared: TypeCatalog | None = None) -> None:
        self.kinds: dict[type, ValueKind] = dict(declared.kinds) if declared else {}
        """The kind of each type seen so far. Read-only."""
        self._bases: list[type] = list(declared._bases) if declared else []  # noqa: SLF001
        self._declared = declared
        self._named: dict[object, Annotation] = {}  # TypedDicts and aliases, which may be recursive
        for kind in (*STANDARD_KINDS, DefaultdictKind(self._name_of, self._type_of)):
            self.kinds[kind.cls] = kind
        self._by_name = {kind.name: kind for kind in self.kinds.values()}

    # ------------------------------------------------------------------ types of values

    def find(self, cls: type) -> ValueKind | None:
        """Returns the kind of a type, or None if it is not storable."""
        try:
            return self.kind_of(cls)
        except UnstorableError:
            return None

    def kind_of(self, cls: type) -> ValueKind:
        """Returns the kind of a type that is not an atom, or raises `UnstorableError`."""
        if cls in self.kinds:
            return self.kinds[cls]
        self._add_late_subclasses()
        try:
            if self._declared or any(base in cls.__mro__ for base in self._bases):
                kind = self._add_class(cls)
            else:
                kind = self.kinds.get(cls)
            is_declarable = kind is None and (issubclass(cls, Enum) or defaults_of(cls) is not None)
        except TypeError as error:
            raise UnstorableError(f"of type {type_name(cls)}, and {error}") from None
        if kind is not None:
            return kind
        if is_declarable:
            raise UnstorableError(f"of type {type_name(cls)}, which no annotation names")
        raise UnstorableError(f"of type {type_name(cls)}: {_ADVICE}")

    def kind_named(self, name: str) -> ValueKind:
        """Returns the kind with a stored name, or raises `IncompatibleClassError`."""
        if name not in self._by_name:
            self._add_late_subclasses()
        if name not in self._by_name and self._declared:  # in a reply from another process
            loaded = [cls for cls in subclasses(object) if type_name(cls) == name]
            if len({cls.__module__ for cls in loaded}) == 1:
                self.find(loaded[-1])
        if name not in self._by_name:
            raise IncompatibleClassError(f"the data has the type {name}, which this program lacks")
        return self._by_name[name]

    def _add_late_subclasses(self) -> None:
        if self._declared is not None:
            self._declared._add_late_subclasses()  # noqa: SLF001
            self._bases += [base for base in self._declared._bases if base not in self._bases]  # noqa: SLF001
        for base in self._bases:
            for cls in (base, *_heirs(base)):
                with contextlib.suppress(TypeError):  # reported when such a value is used
                    self._add_class(cls)

    def add(self, kind: ValueKind) -> None:
        other = self._by_name.setdefault(kind.name, kind)
        if other.cls is not kind.cls:
            raise TypeError(
                f"{other.cls.__module__} and {kind.cls.__module__} both have a class {kind.name}, "
                "and classes are stored by name: rename one"
            )
        self.kinds[kind.cls] = other

    def _name_of(self, cls: type) -> str:
        return cls.__name__ if cls in ATOMS else self.kind_of(cls).name

    def _type_of(self, name: str) -> type:
        atom = next((atom for atom in ATOMS if atom.__name__ == name), None)
        return atom or self.kind_named(name).cls

    def _add_class(self, cls: type) -> ValueKind | None:
        """Adds an enum, a record or a type of a library; returns None for any other class."""
        if cls in self.kinds:
            return self.kinds[cls]
        if issubclass(cls, Enum):
            self.add(EnumKind(cls))
        elif (defaults := defaults_of(cls)) is not None:
            hints, owner = hints_of(cls), type_name(cls)
            fields = {
                name: self._declare_field(name, hints.get(name, Any), default, f"{owner}.{name}")
                for name, default in defaults.items()
            }
            self.add(record_kind_of(cls, fields))
        elif (kind := self._library_kind(cls)) is not None and not kind.is_root:
            self.add(kind)
        return self.kinds.get(cls)

    def _library_kind(self, cls: type) -> ValueKind | None:
        if self._declared is not None:
            return self._declared.kinds.get(cls)
        origin, arguments = libraries.generic_parts(cls)
        if origin is not None and cls not in self._bases:
            return None  # other nodes may never create this class
        fields = libraries.library_fields(cls)
        if fields is None:  # a base such as `tzinfo` does not make library types storable
            is_named = any(
                base in cls.__mro__ and libraries.library_scalar(base) for base in self._bases
            )
            return libraries.library_scalar(cls) if is_named else None
        if libraries.is_model(cls):
            self._add_family(libraries.model_zone())
        owner, declared = self._generic_name(origin or cls, arguments), {}
        for name, (hint, default) in fields.items():
            if _version_of(hint) > 1 and not _is_steady(default):
                raise TypeError(
                    f"{owner}.{name} is added by a later version, so it needs a default that is "
                    "equal on all nodes: a constant, or a class such as list as its factory, "
                    "without a converter"
                )
            declared[name] = self.declare(name, hint, default, f"{owner}.{name}")
        return libraries.library_record(cls, declared, owner)

    def _generic_name(self, origin: type, arguments: tuple[Any, ...]) -> str:
        """Returns a generic model's stored name. Pydantic's own name may include module names."""
        texts = [
            each.__name__ if isinstance(each, TypeVar) else self._read(each).text
            for each in arguments
        ]
        return type_name(origin) + (f"[{', '.join(texts)}]" if texts else "")

    def _declare_field(self, name: str, hint: Any, default: Default, place: str) -> DeclaredField:
        """Declares a field of a record. In a dataclass, pydantic's `Field` hides the default."""
        field = self.declare(name, hint, default, place)
        if field.since > 1 and (hidden := libraries.default_in_field(default)):
            return dataclasses.replace(field, default=hidden, default_text="<FieldInfo>")
        return field

    # ------------------------------------------------------------------ annotations

    def declare(self, name: str, hint: Any, default: Default, place: str) -> DeclaredField:
        """Reads the annotation of a field, and makes the classes in it storable.

        Raises:
            TypeError: the annotation allows values that cannot be stored.
        """
        version = _version_of(hint)
        if version > 1 and default is None:
            raise TypeError(f"{place} is added in version {version}, so it needs a default")
        unmarked = hint.__origin__ if _marks_of(hint) else hint
        try:
            return DeclaredField(name, self._read(unmarked), default, version)
        except TypeError as error:
            raise TypeError(f"{place}: {error}") from None

    def _read(self, hint: Any) -> Annotation:
        origin, arguments = typing.get_origin(hint) or hint, typing.get_args(hint)
        if hint is None or hint is types.NoneType:
            return Annotation("None", types.NoneType)
        if origin in (Any, object, typing.NoReturn, typing.Never, typing.Final) and not arguments:
            return ANYTHING
        if isinstance(hint, typing.ForwardRef | str) or libraries.is_self_reference(hint):
            return ANYTHING  # where a recursive alias or generic model refers to itself
        if isinstance(hint, TypeVar):
            return self._read(hint.__bound__ or Any)
        if isinstance(hint, NewType):
            return self._read(hint.__supertype__)
        if type(origin).__name__ == "TypeAliasType":  # `typing_extensions` has its own class
            return self._read_alias(origin, arguments)
        if origin in _WRAPPERS:
            return self._read(_unwrapped(hint))
        if origin is types.UnionType:
            return UnionAnnotation([self._read(argument) for argument in arguments])
        if origin is Literal:
            for value in arguments:
                self._read(type(value))
            return LiteralAnnotation(arguments)
        if not isinstance(origin, type) or origin is abc.Callable:  # type: ignore[comparison-overlap]
            raise TypeError(f"{hint!r} cannot be stored: {_ADVICE}")
        if origin is tuple and hasattr(hint, "__args__") and ... not in arguments:
            return TupleAnnotation([self._read(argument) for argument in arguments])
        return self._read_class(origin, [self._read(each) for each in arguments if each is not ...])

    def _read_alias(self, alias: Any, arguments: tuple[Any, ...]) -> Annotation:
        for argument in arguments:  # makes their classes storable
            self._read(argument)
        if alias not in self._named:
            self._named[alias] = ANYTHING  # where it refers to itself
            self._named[alias] = self._read(alias.__value__)
        return self._named[alias]

    def _read_class(self, cls: type, arguments: list[Annotation]) -> Annotation:
        name, kind = type_name(cls), self.kinds.get(cls)
        text = f"{name}[{', '.join(each.text for each in arguments)}]" if arguments else name
        first, second, *_ = *arguments, ANYTHING, ANYTHING
        if cls in ATOMS or cls is complex:
            return Annotation(name, *_NUMBERS.get(cls, (cls,)))
        if (stand_in := libraries.stand_in_for(cls)) is not None:
            return self._read(stand_in)
        if libraries.is_model(cls):
            return self._read_model(cls)
        if issubclass(cls, dict) and hasattr(cls, "__required_keys__"):  # also typing_extensions'
            return self._read_typed_dict(cls)
        if isinstance(kind, MappingKind) or cls in _ABSTRACT_MAPPINGS:
            item = self._read(int) if cls is Counter else second
            return MappingAnnotation(text, cls, first, item)
        if isinstance(kind, CollectionKind) or cls in _ABSTRACT_COLLECTIONS:
            return CollectionAnnotation(text, cls, first)
        if kind is None or isinstance(kind, RecordKind | EnumKind):
            self._add_family(cls)
        return Annotation(text, cls)

    def _read_model(self, cls: type) -> Annotation:
        origin, arguments = libraries.generic_parts(cls)
        if origin is None and libraries.package_of(cls) == "pydantic":
            raise TypeError(f"{type_name(cls)} cannot be stored: name your own model, or its base")
        self._add_family(cls)
        if origin is not None and libraries.package_of(origin) != "pydantic":
            self._add_family(origin)  # type checkers accept `Page(items=[1])` as a `Page[int]`
        return Annotation(self._generic_name(origin or cls, arguments), origin or cls)

    def _add_family(self, base: type) -> None:
        """Adds a user's class and its subclasses. At least one of them must be storable."""
        if base in self._bases:
            return
        heirs = [] if libraries.package_of(base) in _LIBRARIES else [base, *_heirs(base)]
        self._bases.append(base)  # first, because a field may have the type of its own class
        try:
            if not [cls for cls in heirs if self._add_class(cls)]:
                raise TypeError(f"{type_name(base)} cannot be stored: {_ADVICE}")  # noqa: TRY301
        except TypeError:
            self._bases.remove(base)
            raise

    def _read_typed_dict(self, cls: Any) -> Annotation:
        if cls not in self._named:
            hints = hints_of(cls)
            # `__required_keys__` ignores `Required` and `NotRequired` in string annotations.
            origins = {key: typing.get_origin(hint) for key, hint in hints.items()}
            required = {key for key in cls.__required_keys__ if origins[key] is not NotRequired}
            required |= {key for key, origin in origins.items() if origin is Required}
            annotation = self._named[cls] = TypedDictAnnotation(cls, required)
            for key, hint in hints.items():
                place = f"{annotation.text}[{key!r}]"
                annotation.items[key] = self.declare(key, hint, None, place).annotation
        return self._named[cls]


def _marks_of(hint: object) -> list[AddedIn]:
    return [mark for mark in getattr(hint, "__metadata__", ()) if isinstance(mark, AddedIn)]


def _version_of(hint: object) -> int:
    marks = _marks_of(hint)
    return marks[-1].version if marks else 1


def _is_steady(default: Default) -> bool:
    if default is None:
        return False
    one, other = default(), default()
    return bool(one == other) or repr(one) == repr(other)


def _unwrapped(hint: object) -> object:
    if _marks_of(hint):
        raise TypeError("put `since` around the whole annotation: Annotated[int | None, since(2)]")
    return typing.get_args(hint)[0]


def _heirs(base: type) -> list[type]:
    """Returns the subclasses, without those that `dataclass(slots=True)` has replaced."""
    return list({(cls.__module__, cls.__qualname__): cls for cls in subclasses(base)}.values())


def subclasses(base: type) -> Iterator[type]:
    """Yields all loaded classes that derive from a class."""
    direct: list[type] = type.__subclasses__(base)
    for cls in direct:
        yield cls
        yield from subclasses(cls)


# ---------------------------------------------------------------------- checking a value


def check_value(value: object, annotation: Annotation, catalog: TypeCatalog, place: str) -> int:
    """Checks a value, which may be deep or cyclic. Unstorable parts are left to the codec.

    Returns:
        The latest class version among the fields that the value uses; at least 1.

    Raises:
        TypeError: a part does not match. The message gives the first such part's path, starting
            with `place`.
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
        self._visited: dict[tuple[int, int], None] = {}  # ordered, so `_fits` can backtrack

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
        """Returns the matching annotation, or None. For a union, returns the matching option."""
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
        """Yields a record's fields according to its actual class, which may be a subclass."""
        for name, field in kind.fields.items():
            if (part := kind.attribute(value, name)) is not UNSET:
                if field.since > self.version and kind.uses(value, field):
                    self.version = field.since
                yield ".{}".format, name, part, field.annotation
