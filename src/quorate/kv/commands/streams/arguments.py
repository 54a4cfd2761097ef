"""Parses stream ids and names, and looks up streams and groups. The errors match Redis's."""

import re
from typing import Final

from quorate.kv.data.database import Database
from quorate.kv.data.types.streams.groups import MAX_NAME_BYTES, Group
from quorate.kv.data.types.streams.stream import Stream
from quorate.kv.data.values import wrong_type
from quorate.kv.definitions.context import Context
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError, printable
from quorate.protocol.integers import plain_number
from quorate.protocol.stream_ids import MAX_ID, MAX_ID_PART, MIN_ID, make_id, next_id, previous_id

ID_STEPS: Final = 5
"""The cost of parsing or formatting an id."""
_LONGEST_ID: Final = 127
_SHOWN_BYTES: Final = 1024
_LOOKUP_STEPS: Final = 8
_GROUP_STEPS: Final = 10
_unusual_number: Final = re.compile(rb"\s*(?:\+?\d+|-0+)").fullmatch
"""Matches the forms other than plain digits that C's `strtoull` accepts."""


def invalid_id() -> RefusedError:
    return RefusedError("Invalid stream ID specified as stream command argument")


def _parse_part(text: bytes) -> int:
    plain = plain_number(text)
    if plain >= 0:  # by far the most frequent
        return plain
    if (text.isdigit() or _unusual_number(text)) and (number := int(text)) <= MAX_ID_PART:
        return number
    raise invalid_id()


def parse_id(argument: bytes, missing_sequence: int = 0) -> bytes:
    """Parses `milliseconds-sequence`, or only the milliseconds."""
    if len(argument) > _LONGEST_ID:
        raise invalid_id()
    time_ms, dash, sequence = argument.partition(b"-")
    return make_id(_parse_part(time_ms), _parse_part(sequence) if dash else missing_sequence)


def parse_ids(context: Context, arguments: tuple[bytes, ...], further_steps: int) -> list[bytes]:
    """Parses ids, and charges an extra `further_steps` for each."""
    ids: list[bytes] = []
    for argument in arguments:
        context.spend(ID_STEPS + further_steps)
        ids.append(parse_id(argument))
    return ids


def parse_bound(argument: bytes, missing_sequence: int = 0) -> bytes:
    """Parses an id, where `-` and `+` mean the smallest and largest possible ids."""
    if argument == b"-":
        return MIN_ID
    return MAX_ID if argument == b"+" else parse_id(argument, missing_sequence)


def parse_start(argument: bytes) -> bytes:
    """Returns the first id of a range. After `(`, the given id is excluded."""
    if not argument.startswith(b"("):
        return parse_bound(argument)
    excluded = parse_id(argument[1:])
    if excluded == MAX_ID:
        raise RefusedError("invalid start ID for the interval")
    return next_id(excluded)


def parse_end(argument: bytes) -> bytes:
    """Returns the last id of a range. After `(`, the given id is excluded."""
    if not argument.startswith(b"("):
        return parse_bound(argument, MAX_ID_PART)
    excluded = parse_id(argument[1:], MAX_ID_PART)
    if excluded == MIN_ID:
        raise RefusedError("invalid end ID for the interval")
    return previous_id(excluded)


def parse_integer_or(argument: bytes, error: str) -> int:
    """Parses an integer. Rejects anything else with the message `error`."""
    try:
        return parse_integer(argument)
    except RefusedError:
        raise RefusedError(error) from None


def check_name(name: bytes) -> None:
    """Rejects the name of a new group or consumer if it is too long."""
    if len(name) > MAX_NAME_BYTES:
        raise RefusedError(f"name exceeds maximum allowed size ({MAX_NAME_BYTES} bytes)")


def stream_of(database: Database, key: bytes) -> Stream | None:
    """Returns the stream in a key; None if the key does not exist."""
    value = database.get(key)
    if value is None or isinstance(value, Stream):
        return value
    raise wrong_type()


def find_stream(context: Context, key: bytes) -> Stream | None:
    """Like `stream_of`, but charges for the lookup."""
    context.spend(_LOOKUP_STEPS)
    return stream_of(context.database, key)


def find_group(context: Context, key: bytes, name: bytes) -> tuple[Stream, Group]:
    """Returns a stream and one of its groups. Rejects the command unless both exist."""
    context.spend(_GROUP_STEPS)
    stream = find_stream(context, key)
    group = None if stream is None else stream.group(name)
    if stream is None or group is None:
        raise no_key_or_group(key, name)
    return stream, group


def no_key_or_group(key: bytes, name: bytes, more: str = "") -> RefusedError:
    text = f"No such key '{shown(key)}' or consumer group '{shown(name)}'{more}"
    return RefusedError(text, code="NOGROUP")


def no_group(key: bytes, name: bytes) -> RefusedError:
    text = f"No such consumer group '{shown(name)}' for key name '{shown(key)}'"
    return RefusedError(text, code="NOGROUP")


def shown(argument: bytes) -> str:
    """Returns an argument as text for an error."""
    return printable(argument, _SHOWN_BYTES)
