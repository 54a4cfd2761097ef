"""Decodes the records in `unacked`, and decides which ones are malformed.

A malformed message is set aside, because it would stop one worker after another. So only the data
may lead to that verdict. An exception from kombu is no evidence, because kombu may have changed.
"""

# A record may contain any JSON.
# ruff: noqa: ANN401

import base64
import json
import math
import re
from collections.abc import Container
from contextlib import suppress
from typing import Any, NamedTuple

from kombu.utils import json as kombu_json

_TYPED_VALUE_KEYS = {"__type__", "__value__"}
"""kombu writes a value that JSON lacks, such as a date, as an object with these keys."""
_VALID_TYPED_VALUE = b'{"__type__": "decimal", "__value__": "1"}'


class MalformedError(Exception):
    """No consumer could use a record. The argument says why, and never quotes the record."""


class Record(NamedTuple):
    message: dict[str, Any]
    exchange: str | None
    routing_key: str | None


def decode_for_routing(record: bytes) -> Record:
    """Leaves typed values encoded, because only the message's own application may know them."""
    return _routable(_parse(record))


def decode_for_delivery(record: bytes, codecs: Container[str]) -> Record:
    """Returns a record from whose message kombu can build a `Message`.

    Args:
        codecs: the names of the body encodings that the channel supports.
    """
    try:
        fields = kombu_json.loads(record)
    except Exception as error:
        objects: list[dict[str, Any]] = []
        _parse(record, object_hook=objects.append)
        has_typed_value = any(each.keys() == _TYPED_VALUE_KEYS for each in objects)
        if not (has_typed_value or isinstance(error, RecursionError)):
            raise
        kombu_json.loads(_VALID_TYPED_VALUE)  # raises if the bug is not in the record
        raise MalformedError(f"it has an invalid value: {type(error).__name__}") from None
    decoded = _routable(fields)
    message, properties = decoded.message, decoded.message["properties"]
    for value in (message.get("headers"), properties.get("delivery_info")):
        if value and not isinstance(value, dict):
            raise MalformedError("its headers or its delivery information are not an object")
    _check_body(message.get("body"), properties.get("body_encoding"), codecs)
    return decoded


def split(record: bytes) -> tuple[bytes, str]:
    """Returns a record's message, even a malformed one, and its key. Or else the record and ""."""
    if found := re.fullmatch(rb'\[(.*), ?"[^"]*", ?("[^"]*")]', record, re.DOTALL):
        with suppress(ValueError):
            return found[1], json.loads(found[2]).encode().decode()  # no lone surrogates
    return record, ""


def read_task_id(record: bytes) -> str | None:
    """Returns the id of the task in a malformed message, if that is readable."""
    with suppress(MalformedError):
        match _parse(record):
            case [{"headers": {"id": str(task_id)}}, *_]:
                return task_id
    return None


def _parse(record: bytes, **options: Any) -> Any:
    try:
        return json.loads(record.decode(), **options)
    except (ValueError, RecursionError) as error:
        raise MalformedError(f"it is not JSON: {error}") from None


def _routable(fields: Any) -> Record:
    match fields:
        case [{"properties": dict(properties)}, str() | None, str() | None]:
            priority = properties.get("priority")
            if not (isinstance(priority, float) and math.isinf(priority)):
                return Record(*fields)
    raise MalformedError("it has no valid properties or route")


def _check_body(body: Any, encoding: Any, codecs: Container[str]) -> None:
    if not body or not encoding or str(encoding).lower() == "utf-8":
        return
    if not isinstance(encoding, str) or encoding not in codecs:
        raise MalformedError("its body has an unknown encoding")
    if encoding == "base64":
        try:
            base64.b64decode(body.encode() if isinstance(body, str) else body)
        except TypeError, ValueError:
            raise MalformedError("its body is not Base64") from None
