"""Serializes the state, arguments and results of a replicated class as a stream of tokens.

The stream can be split into *pieces* between any two tokens, so that a large state is encoded and
decoded incrementally. A piece is a MessagePack array of tokens. A token is either an *atom* (None,
bool, int, float, str or bytes) or one of these arrays, where a *shape* describes a type (see
`kinds`):

| token | meaning |
|---|---|
| `[shape, atom, ...]` | a complete value whose parts are these atoms |
| `[OPEN, shape]` | starts a value; its parts follow |
| `[CLOSE]` | ends the innermost open value |
| `[SHAPE, name, ...]` | assigns the next number to a shape |
| `[AGAIN, number]` | refers to an earlier mutable value; these are numbered from 0 as they start |

`AGAIN` preserves shared references and allows cycles. The writer and the reader use explicit
stacks, so pieces can be small however deep a value or large a container is.

Equal values give identical pieces in every process, provided that their shared references are the
same too.
"""

import heapq
import sys
from array import array
from collections.abc import Callable, Collection, Iterable, Iterator
from datetime import datetime, time, timezone, tzinfo
from enum import Enum
from itertools import islice
from operator import length_hint
from typing import Any
from zoneinfo import ZoneInfo

import msgspec

from quorate.classes.errors import UnstorableError
from quorate.classes.values.catalog import TypeCatalog
from quorate.classes.values.kinds import ATOMS, LONG_ATOM, Recipe, ValueKind, ValueShape, type_name
from quorate.classes.values.libraries import is_library_record
from quorate.replica.state_machine import SECTION_BYTES

ANY_VERSION = sys.maxsize

MAX_ARGUMENT_DEPTH = 100
"""The maximum nesting depth of an argument.

`deepcopy` uses up to 6 of Python's 1,000 stack frames per level. The limit applies to clients'
calls, pydantic models and attrs classes. Other records are exempt, so that an application can pass
linked records of any depth to its own node.
"""
MAX_DOCUMENT_DEPTH = 400
"""The depth limit in any call for JSON-like lists and dicts, which use 2 frames per level."""

_ATOM, _FLAT_TUPLE, _PIECES = range(3)  # most results and arguments need no stream


def encode_atoms(atoms: tuple[object, ...]) -> bytes:
    """Does what `ValueCodec.encode` does for a tuple that is known to hold only atoms."""
    return _pack((_FLAT_TUPLE, *atoms))


class ValueCodec:
    """Encodes and decodes a value, either all at once or in pieces.

    Encoding may raise `UnstorableError`, whose message starts with `place`. It omits the fields
    added after `version`, so all releases that support this version produce identical bytes.

    Decoding sets omitted fields to their defaults. It raises `IncompatibleClassError` for anything
    that this release lacks, and `ValueError` for damaged bytes.
    """

    def __init__(self, catalog: TypeCatalog) -> None:
        self._catalog = catalog

    def pieces(
        self, value: object, place: str = "the value", *, version: int = ANY_VERSION
    ) -> Iterator[bytes]:
        """Yields pieces of bounded size and cost. The value must not change meanwhile."""
        return _PieceWriter(self._catalog, place, version).pieces(value)

    def reader(self) -> PieceReader:
        """Returns a reader for the pieces of one value."""
        return PieceReader(self._catalog)

    def encode(
        self, value: object, place: str = "the value", *, version: int = ANY_VERSION
    ) -> bytes:
        """Encodes a value at once, for `decode`."""
        if type(value) in ATOMS:
            return _pack((_ATOM, value))
        if type(value) is tuple and ATOMS.issuperset(map(type, value)):
            return encode_atoms(value)
        return _pack((_PIECES, *self.pieces(value, place, version=version)))

    def encode_arguments(
        self, values: tuple[object, ...], place: str = "", *, version: int = ANY_VERSION
    ) -> bytes:
        """Encodes the arguments of a caller, by the rules of `_ArgumentWriter`."""
        if ATOMS.issuperset(map(type, values)):
            return encode_atoms(values)
        return _pack((_PIECES, *_ArgumentWriter(self._catalog, place, version).pieces(values)))

    def decode(self, data: bytes) -> Any:
        items = _unpack(data)
        form = items.pop(0)
        if form == _ATOM:
            return items[0]
        if form == _FLAT_TUPLE:
            return tuple(items)
        reader = self.reader()
        for piece in items:
            reader.feed(piece)
        return reader.value

    def kind_named(self, name: str) -> ValueKind:
        return self._catalog.kind_named(name)

    def kinds(self) -> list[ValueKind]:
        """Returns the kinds of the storable types that are known so far."""
        return list(self._catalog.kinds.values())


# ---------------------------------------------------------------------- the stream

_OPEN, _CLOSE, _SHAPE, _AGAIN = -1, -2, -3, -4
_FIRST_SHAPES = {("tuple",): 0, ("list",): 1, ("dict",): 2}
_BIG_INTEGER, _SURROGATES = 0, 1  # extension types, for the atoms that MessagePack lacks

_TOKEN_WEIGHT = 32
"""The estimated bytes per token, excluding an atom's length. A piece ends at `SECTION_BYTES`."""
_INLINE_PARTS = 64
_SORTED_AT_ONCE = 1024
_FILLED_AT_ONCE = 1024
_END_PIECE = object()
_SEQUENCES = (tuple, list)


class _ObjectNumbers:
    """Numbers objects in the order in which they are first seen, and finds them by address.

    A dict with millions of entries would use 100 bytes per entry, and stall the node while it
    resizes. This table instead keeps an array for each memory page that holds a numbered object,
    with one slot per 16 bytes, the minimum object size.
    """

    _EMPTY_PAGE = array("I", [0]) * 512

    def __init__(self) -> None:
        self._pages: dict[int, array[int]] = {}
        self._count = 0

    def earlier_number(self, value: object) -> int | None:
        """Returns the object's number if it was seen before. Else numbers it and returns None."""
        address = id(value)
        number, slot = address >> 13, address >> 4 & 511
        page = self._pages.get(number)
        if page is None:
            page = self._pages[number] = self._EMPTY_PAGE[:]
        if page[slot]:
            return page[slot] - 1
        page[slot] = self._count = self._count + 1
        return None


class _PieceWriter:
    """Encodes one value. The value must not change until the last piece has been consumed.

    Args:
        place: the prefix of paths in error messages.
        version: fields added by later versions are omitted.
        is_member: whether the value is a set member. Kinds with `has_identity` are then rejected.
    """

    def __init__(
        self, catalog: TypeCatalog, place: str, version: int, *, is_member: bool = False
    ) -> None:
        self._catalog = catalog
        self._place = place
        self._version = version
        self._is_member = is_member
        self._tokens: list[Any] = []
        self._weight = 0
        self._shapes: dict[ValueShape, int] = dict(_FIRST_SHAPES)
        self._mutables = _ObjectNumbers()
        self._open: list[Any] = []
        self._levels: list[Iterator[Any]] = []

    def pieces(self, value: object) -> Iterator[bytes]:
        """Yields the pieces; raises `UnstorableError` at a part that cannot be stored."""
        tokens, levels = self._tokens, self._levels
        levels.append(iter((value,)))
        while levels:
            for part in levels[-1]:
                if self._weight >= SECTION_BYTES or part is _END_PIECE:
                    yield self._take_piece()
                if type(part) in ATOMS and (length := length_hint(part)) <= LONG_ATOM:
                    tokens.append(part)
                    self._weight += _TOKEN_WEIGHT + length
                elif part is not _END_PIECE and self._begin(part):
                    break
            else:
                levels.pop()
                if levels:
                    self._open.pop()
                    tokens.append((_CLOSE,))
        yield self._take_piece()

    def _take_piece(self) -> bytes:
        piece = _pack(self._tokens)
        self._tokens.clear()
        self._weight = 0
        return piece

    def _begin(self, value: object) -> bool:
        """Writes the first token of a value; returns whether its parts have yet to be written."""
        self._weight += _TOKEN_WEIGHT
        try:
            kind = self._catalog.kinds.get(type(value)) or self._catalog.kind_of(type(value))
            if kind.has_identity and self._write_again(kind, value):
                return False
            shape, parts = kind.take_apart(value, self._version)
        except UnstorableError as error:
            way = self._way_to(value)
            raise UnstorableError(f"{way} cannot be stored, because it is {error}") from None
        number = self._shapes.get(shape)
        if number is None:
            number = self._shapes[shape] = len(self._shapes)
            self._tokens.append((_SHAPE, *shape))
        if kind.is_unordered:
            parts = self._sorted(value)  # type: ignore[arg-type]
        elif isinstance(parts, _SEQUENCES) and self._write_whole(number, parts):
            return False
        self._tokens.append((_OPEN, number))
        self._open.append(value)
        self._levels.append(iter(parts))
        return True

    def _write_again(self, kind: ValueKind, value: object) -> bool:
        """Writes a reference if this mutable value was written before. Returns whether it was."""
        if self._is_member:  # equal members could not be sorted, and a cycle would never end
            raise UnstorableError(f"a mutable {kind.name} in a set: make it frozen, or use a list")
        number = self._mutables.earlier_number(value)
        if number is not None:
            self._tokens.append((_AGAIN, number))
        return number is not None

    def _write_whole(self, shape: int, parts: Collection[Any]) -> bool:
        if len(parts) > _INLINE_PARTS or not ATOMS.issuperset(map(type, parts)):
            return False
        weight = sum(map(length_hint, parts)) + len(parts) * _TOKEN_WEIGHT // 4
        if weight > SECTION_BYTES:
            return False
        self._tokens.append((shape, *parts))
        self._weight += weight
        return True

    def _sorted(self, members: Iterable[Any]) -> Iterator[Any]:
        """Yields the members of a set in an order that is equal in all processes."""
        key: Callable[[Any], Any] | None = self._sort_key
        if set(map(type, members)) in ({str}, {int}, {bytes}):
            key = None
        unsorted, runs = iter(members), list[list[Any]]()
        while run := sorted(islice(unsorted, _SORTED_AT_ONCE), key=key):
            if runs:
                yield _END_PIECE
            runs.append(run)
        yield from runs[0] if len(runs) == 1 else heapq.merge(*runs, key=key)

    def _sort_key(self, member: object) -> list[bytes]:
        try:
            return list(type(self)(self._catalog, "", self._version, is_member=True).pieces(member))
        except UnstorableError as error:
            raise UnstorableError(f"{self._way_to(member)}{error}") from None

    def _way_to(self, value: object) -> str:
        way = self._place
        for outer, inner in zip(self._open, [*self._open[1:], value], strict=False):
            kind = self._catalog.kinds[type(outer)]
            way = type_name(kind.cls) if kind.is_root else way
            way += kind.locate(outer, inner)
        return way


class _ArgumentWriter(_PieceWriter):
    """Limits nesting, and replaces third-party time zones and unknown enums by plain values.

    This is safe only for a caller's arguments. If it were applied to the state, a restored node
    would differ from one that kept running.
    """

    def _is_too_deep(self) -> bool:
        depth, kinds = len(self._open) - 1, self._catalog.kinds
        if depth == MAX_ARGUMENT_DEPTH:
            return any(is_library_record(kinds[type(outer)]) for outer in self._open)
        return depth == MAX_DOCUMENT_DEPTH and set(map(type, self._open[1:])) <= {list, dict}

    def _begin(self, value: object) -> bool:
        if self._is_too_deep():
            raise UnstorableError(
                f"{self._place} is nested more than {len(self._open) - 1} levels deep: flatten it, "
                "or pass it as text"
            )
        if isinstance(value, Enum):
            if isinstance(value, str | int) and self._catalog.find(type(value)) is None:
                plain = str.__str__(value) if isinstance(value, str) else int.__int__(value)
                self._tokens.append(plain)
                return False
        elif isinstance(value, datetime | time) and value.tzinfo is not None:
            value = value.replace(tzinfo=_standard_zone(value, value.tzinfo))
        return super()._begin(value)

    def _way_to(self, value: object) -> str:
        way = super()._way_to(value).removeprefix(self._place)
        return self._place + (way if self._is_member else way.removeprefix("[0]"))


def _standard_zone(moment: datetime | time, zone: tzinfo) -> tzinfo:
    """Returns a zone of the standard library with the same offset and name at this moment."""
    if isinstance(zone, ZoneInfo) and zone.key:
        return zone if type(zone) is ZoneInfo else ZoneInfo(zone.key)
    offset = moment.utcoffset()
    if offset is None or isinstance(zone, timezone):
        return zone
    try:
        name = moment.tzname()
    except NotImplementedError:
        name = None
    return timezone(offset, name) if name and name != "UTC" else timezone(offset)


class PieceReader:
    """Decodes one value from its pieces."""

    def __init__(self, catalog: TypeCatalog) -> None:
        self.is_done = False
        """Whether the last piece has been fed."""
        self._catalog = catalog
        self._recipes: dict[int, Recipe] = {}
        self._shapes: list[list[Any]] = [list(shape) for shape in _FIRST_SHAPES]
        self._mutables: list[Any] = []
        self._parts: list[Any] = []
        self._open: list[tuple[Recipe, Any, list[Any]]] = []  # with the parts of the level above

    @property
    def value(self) -> Any:
        """The value, after its last piece."""
        if not self.is_done:
            raise ValueError("an encoded value ends early")
        return self._parts[0]

    def feed(self, piece: bytes) -> None:
        """Decodes the next piece.

        Raises:
            IncompatibleClassError: the piece has a type, field or member that this release lacks.
            ValueError: the bytes are not the next piece.
        """
        try:
            for token in _unpack(piece):
                if type(token) is list:
                    self._read(token)
                else:
                    self._parts.append(token)
            self._fill_innermost()
        except (LookupError, TypeError, AttributeError, ArithmeticError) as error:
            raise ValueError(f"not a piece of an encoded value: {error!r}") from error
        if not self._open and len(self._parts) > 1:
            raise ValueError("data follows an encoded value")
        self.is_done = not self._open and bool(self._parts)

    def _read(self, token: list[Any]) -> None:
        code = token[0]
        if code >= 0:
            recipe, started = self._start(code)
            self._parts.append(recipe.finish(started, token[1:]))
        elif code == _OPEN:
            if len(self._parts) > _FILLED_AT_ONCE:
                self._fill_innermost()
            self._open.append((*self._start(token[1]), self._parts))
            self._parts = []
        elif code == _CLOSE:
            recipe, started, outer = self._open.pop()
            outer.append(recipe.finish(started, self._parts))
            self._parts = outer
        elif code == _SHAPE:
            self._shapes.append(token[1:])
        elif code == _AGAIN:
            self._parts.append(self._mutables[token[1]])
        else:
            raise ValueError(f"an encoded value has the unknown token {code}")

    def _start(self, shape: int) -> tuple[Recipe, Any]:
        recipe = self._recipes.get(shape)
        if recipe is None:
            name, *details = self._shapes[shape]
            recipe = self._recipes[shape] = self._catalog.kind_named(name).recipe(details)
        if recipe.start is None:
            return recipe, None
        self._mutables.append(recipe.start())
        return recipe, self._mutables[-1]

    def _fill_innermost(self) -> None:
        """Moves the parts read so far into their container, so containers fill incrementally."""
        if self._open and self._open[-1][0].parts_per_item:
            recipe, started, _ = self._open[-1]
            count = len(self._parts) - len(self._parts) % recipe.parts_per_item
            recipe.finish(started, self._parts[:count])
            del self._parts[:count]


def check_nesting(arguments: bytes) -> None:
    """Rejects deeply nested client data before decoding: hashing a deep tuple crashes Python."""
    depth = 0
    for code, *_ in _arrays_in(arguments):
        depth += (code == _OPEN) - (code == _CLOSE)
        if depth + (code >= 0) > MAX_ARGUMENT_DEPTH + 1:
            raise ValueError(f"an argument is nested more than {MAX_ARGUMENT_DEPTH} levels deep")


def types_in(data: bytes) -> Iterator[tuple[str, list[Any]]]:
    """Yields the type's name for each encoded value, with its parts if one token has them all."""
    names = [name for (name,) in _FIRST_SHAPES]
    for code, *rest in _arrays_in(data):
        if code == _SHAPE:
            names.append(rest[0])
        elif code == _OPEN:
            yield names[rest[0]], []
        elif code >= 0:
            yield names[code], rest


def _arrays_in(data: bytes) -> Iterator[list[Any]]:
    form, *pieces = _unpack(data)
    if form not in {_ATOM, _FLAT_TUPLE}:
        for piece in pieces:
            yield from (token for token in _unpack(piece) if type(token) is list)


def _pack(tokens: Iterable[Any]) -> bytes:
    """Encodes a list or tuple of tokens as a piece."""
    try:
        return msgspec.msgpack.encode(tokens)
    except OverflowError, UnicodeEncodeError:
        return msgspec.msgpack.encode(_extended(tokens))


def _extended(token: Any) -> object:
    if isinstance(token, list | tuple):
        return [_extended(each) for each in token]
    if type(token) is int and not -(2**63) <= token < 2**64:
        data = token.to_bytes(token.bit_length() // 8 + 1, signed=True)
        return msgspec.msgpack.Ext(_BIG_INTEGER, data)
    if type(token) is str and not token.isascii():
        return msgspec.msgpack.Ext(_SURROGATES, token.encode(errors="surrogatepass"))
    return token


def _read_extension(code: int, data: memoryview) -> int | str:
    if code == _BIG_INTEGER:
        return int.from_bytes(data, signed=True)
    return str(data, errors="surrogatepass")


_unpack = msgspec.msgpack.Decoder(list, ext_hook=_read_extension).decode
