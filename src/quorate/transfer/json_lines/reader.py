"""Parses JSON Lines into records for an import.

`quorate export` writes a begin line and an end line, so a file with only the begin line is
truncated. Files from other sources need neither line.

The text may be UTF-8, UTF-16 or UTF-32, with any line endings.
"""

import io
import json
from collections.abc import Generator, Iterable, Iterator
from itertools import count
from typing import Any, NamedTuple

from quorate.rdb.scanner import ByteStream
from quorate.rdb.values import (
    CollectionValue,
    Field,
    HashValue,
    ListValue,
    SetValue,
    SortedSetValue,
    StreamValue,
)
from quorate.transfer.json_lines import values
from quorate.transfer.json_lines.values import LineError, StreamLines, shown, wrong
from quorate.transfer.json_lines.writer import VERSION
from quorate.transfer.records import (
    KeyRecord,
    LibraryRecord,
    Record,
    ScriptRecord,
    SourceError,
    StringRecord,
    value_records,
)

_CODE_FIELDS = ("type", "value")
_KEY_FIELDS = ("db", "key", *_CODE_FIELDS, "expires_at_ms")
_COLLECTION_FIELDS = (*_KEY_FIELDS, "part", "more")
_FIELDS = {
    "string": _KEY_FIELDS,
    "list": _COLLECTION_FIELDS,
    "set": _COLLECTION_FIELDS,
    "zset": _COLLECTION_FIELDS,
    "hash": (*_COLLECTION_FIELDS, "fields_expire_at_ms"),
    "stream": (*_COLLECTION_FIELDS, "history", "groups", "consumers"),
    "library": _CODE_FIELDS,
    "script": _CODE_FIELDS,
}

_Line = dict[str, Any]

MAX_LINE_CHARACTERS = 512 * 1024 * 1024
"""Enough for a field and a value of 64 MiB each, however they are written."""

_FIRST_CHARACTERS = 1024 * 1024
"""A longer line is read only if it begins like an object."""
_ENCODING_BYTES = 4
_AROUND_A_LINE = " \t\n\ufeff"  # concatenated files may each have a byte order mark


def read_records(stream: ByteStream) -> Generator[Record]:
    """Yields all records, including expired keys. Errors from the stream propagate.

    Raises:
        SourceError: a line is invalid, or the file is empty or truncated.
    """
    file = _LineReader()
    number = 0
    for number, text in _numbered_lines(stream):
        try:
            yield from file.read(number, values.decode_line(text))
        except LineError as error:
            raise SourceError(f"line {number}: {error}") from error
    if not number:
        raise SourceError("there is no line to read: check the file, or the program that writes it")
    try:
        file.check_whole()
    except LineError as error:
        raise SourceError(f"the file ends after line {number}, but {error}") from error


class _Continued(NamedTuple):
    """A line with `"more": true`. `is_empty` means that its key has produced no record yet."""

    number: int
    identity: tuple[int, bytes, str, int | None]
    part: int
    is_empty: bool


class _LineReader:
    """Converts lines to records, and checks their order. Methods raise `LineError`."""

    def __init__(self) -> None:
        self._begin_line: int | None = None
        self._continued: _Continued | None = None
        self._stream = StreamLines()

    def read(self, number: int, line: _Line) -> Iterable[Record]:
        if line.get("export") is not None:
            self._read_begin_or_end(number, line)
            return ()
        kind = _type_of(line)
        if kind in ("library", "script"):
            self._check_not_continued()
            code = values.string(line.get("value"), ".value")
            return [LibraryRecord(code) if kind == "library" else ScriptRecord(code)]
        database = _number(line, "db", 0)
        key = values.string(line.get("key"), ".key")
        deadline_ms = values.deadline_ms(line.get("expires_at_ms"), ".expires_at_ms")
        if kind == "string":
            self._check_not_continued()
            value = _string_value(line)
            return [StringRecord(database=database, key=key, deadline_ms=deadline_ms, value=value)]
        identity, part = (database, key, kind, deadline_ms), _number(line, "part", 1)
        is_first = self._check_part(identity, part)
        head = KeyRecord(database=database, key=key, deadline_ms=deadline_ms, is_first=is_first)
        has_more = _has_more(line)
        if kind == "stream":
            self._stream = self._stream if part > 1 else StreamLines()
            content: CollectionValue = StreamValue(self._stream.read(line, is_last=not has_more))
        else:
            content = _collection(kind, line)
        records = list(value_records(head, content))
        is_empty = is_first and not records
        self._continued = _Continued(number, identity, part, is_empty) if has_more else None
        return records

    def check_whole(self) -> None:
        if self._begin_line is not None:
            raise LineError(
                f'the export that begins in line {self._begin_line} lacks its {{"export":"end"}}, '
                f"so it was cut off: copy or export it again; if a part is all you want, remove "
                f"line {self._begin_line}"
            )
        self._check_not_continued()

    def _read_begin_or_end(self, number: int, line: _Line) -> None:
        if line["export"] == "end":
            self._check_not_continued()
            self._begin_line = None
        elif line["export"] == "begin":
            self.check_whole()
            if (version := _number(line, "version", VERSION)) > VERSION:
                raise LineError(f".version is {version}: install a later release of Quorate")
            self._begin_line = number
        else:
            raise wrong(".export", line["export"], '"begin" or "end"')

    def _check_not_continued(self) -> None:
        if self._continued is not None:
            raise LineError(
                f'line {self._continued.number} has "more":true, and part '
                f"{self._continued.part + 1} with the same db, key, type and expires_at_ms does "
                "not follow it: keep all lines of a key together and in order"
            )

    def _check_part(self, identity: tuple[int, bytes, str, int | None], part: int) -> bool:
        """Checks that a collection's parts are in order. Returns whether the key is new."""
        before = self._continued
        if before is not None and (before.identity, before.part + 1) == (identity, part):
            return before.is_empty
        self._check_not_continued()
        if part != 1:
            raise LineError(
                f'.part is {part}, and the part before it with "more":true is missing: keep all '
                "lines of a key together and in order, from part 1 on"
            )
        return True


def _type_of(line: _Line) -> str:
    """Returns the type of a line, and checks that it has no field of another type."""
    kind = "string" if line.get("type") is None else line["type"]
    if not isinstance(kind, str) or kind not in _FIELDS:
        raise wrong(".type", kind, f"one of {', '.join(_FIELDS)}")
    known = _FIELDS[kind]
    for name, value in line.items():
        if name not in known and value is not None:
            raise LineError(
                f"the type {kind} has no field {shown(name)}: its fields are {', '.join(known)}"
            )
    return kind


def _number(line: _Line, name: str, default: int) -> int:
    value = line.get(name)
    if value is None:
        return default
    return values.whole_number(value, f".{name}", "a whole number without quotes")


def _has_more(line: _Line) -> bool:
    more = line.get("more")
    if not isinstance(more, bool | None):
        raise wrong(".more", more, "true or false")
    return bool(more)


def _string_value(line: _Line) -> bytes:
    value = line.get("value")
    if isinstance(value, list) or (isinstance(value, dict) and "base64" not in value):
        raise wrong(".value", value, 'text in quotes, or give a "type": list, set, zset or hash')
    return values.string(value, ".value")


def _collection(kind: str, line: _Line) -> CollectionValue:
    value = line.get("value")
    if kind == "list":
        return ListValue(values.strings(value, ".value"))
    if kind == "set":
        return SetValue(values.strings(value, ".value"))
    if kind == "zset":
        pairs = values.pairs(value, ".value")
        scores = [(member, values.score(score, where)) for member, score, where in pairs]
        return SortedSetValue(scores)
    return HashValue(_fields(line))


def _fields(line: _Line) -> list[Field]:
    pairs = values.pairs(line.get("value"), ".value")
    fields = {field: values.string(value, where) for field, value, where in pairs}
    deadlines_ms = {}
    if (given := line.get("fields_expire_at_ms")) is not None:
        for field, deadline, where in values.pairs(given, ".fields_expire_at_ms"):
            if field not in fields:
                raise LineError(f"{where} is for a field that .value lacks: add it, or remove this")
            deadlines_ms[field] = values.deadline_ms(deadline, where)
    return [(field, value, deadlines_ms.get(field)) for field, value in fields.items()]


# ---------------------------------------------------------------------- the text


def _numbered_lines(stream: ByteStream) -> Iterator[tuple[int, str]]:
    """Yields the lines that are not blank, counted from 1.

    Undecodable bytes are returned as surrogates, so that the error can name their line.
    """
    raw = _Rewound(stream)
    encoding = json.detect_encoding(raw.beginning)
    errors = "surrogateescape" if encoding.startswith("utf-8") else "surrogatepass"
    with io.TextIOWrapper(io.BufferedReader(raw), encoding, errors) as text:
        for number in count(1):
            try:
                line = text.readline(_FIRST_CHARACTERS)
                if len(line) == _FIRST_CHARACTERS and not line.endswith("\n"):
                    values.check_beginning(line.lstrip(_AROUND_A_LINE))
                    line += text.readline(MAX_LINE_CHARACTERS - len(line))
            except LineError as error:
                raise SourceError(f"line {number}: {error}") from error
            except UnicodeError as error:
                raise SourceError(
                    f"line {number} or a later one is cut off or is not {encoding.upper()}, as "
                    "the beginning is: copy the file again, or save it as UTF-8"
                ) from error
            if not line:
                return
            if len(line) == MAX_LINE_CHARACTERS:
                raise SourceError(
                    f"line {number} has {MAX_LINE_CHARACTERS} characters or more: write one key "
                    "on each line, and a large collection in parts"
                )
            if line := line.strip(_AROUND_A_LINE):
                yield number, line


class _Rewound(io.RawIOBase):
    """A stream whose first bytes were read ahead, and are returned again."""

    def __init__(self, stream: ByteStream) -> None:
        self._stream = stream
        self.beginning = b""
        while len(self.beginning) < _ENCODING_BYTES and (data := stream.read(1)):
            self.beginning += data

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview, /) -> int:  # type: ignore[override]
        data = self.beginning or self._stream.read(len(buffer))
        self.beginning = b""
        buffer[: len(data)] = data
        return len(data)
