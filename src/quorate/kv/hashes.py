"""The commands on hashes: values by field, in one key."""

from quorate.kv.definition import Family
from quorate.kv.keyspace import Call
from quorate.kv.replies import Reply
from quorate.kv.values import Hash, LargeHash, wrong_type

HASHES = Family("hash", "Hashes")

_MAX_SMALL = 128
"""A hash with more fields becomes a `LargeHash`."""


def _hash(call: Call, key: bytes) -> Hash | None:
    """Returns the hash in a key, or None if it does not exist."""
    value = call.database.get(key)
    if value is None or isinstance(value, dict | LargeHash):
        return value
    raise wrong_type()


@HASHES.command(
    "HSET key field value [field value ...]",
    "write denyoom fast",
    "Sets fields of a hash. Answers how many of them are new.",
    level=2,
)
def hset(call: Call, key: bytes, *pairs: bytes) -> Reply:
    if max(map(len, pairs)) > call.keyspace.max_value_bytes:
        raise call.keyspace.too_long()
    database, fields = call.database, _hash(call, key)
    if fields is None:
        fields = {}
        database.set(key, fields)
    else:
        database.prepare_change(key, fields)
    before = len(fields)
    for position in range(0, len(pairs), 2):
        field, value = pairs[position : position + 2]
        if isinstance(fields, dict):
            fields[field] = value
            if len(fields) > _MAX_SMALL:
                fields = _enlarge(call, key, fields)
        else:
            fields.set(field, value)
    return len(fields) - before


def _enlarge(call: Call, key: bytes, fields: dict[bytes, bytes]) -> LargeHash:
    large = LargeHash()
    for field, value in fields.items():
        large.set(field, value)
    call.database.set(key, large, call.database.deadline(key))
    return large


@HASHES.command("HGET key field", "readonly fast", "The value of a field, or nil.", level=2)
def hget(call: Call, key: bytes, field: bytes) -> Reply:
    return (_hash(call, key) or {}).get(field)


@HASHES.command(
    "HMGET key field [field ...]",
    "readonly fast",
    "The values of several fields, and nil for missing ones.",
    level=2,
)
def hmget(call: Call, key: bytes, *fields: bytes) -> Reply:
    of_key = _hash(call, key) or {}
    values = [of_key.get(field) for field in fields]
    call.check_reply(sum(len(value) for value in values if value is not None))
    return values


@HASHES.command(
    "HEXISTS key field", "readonly fast", "1 if a field exists, else 0.", level=2, keys="-"
)
def hexists(call: Call, key: bytes, field: bytes) -> Reply:
    return int(field in (_hash(call, key) or {}))


@HASHES.command("HLEN key", "readonly fast", "How many fields a hash has.", level=2, keys="-")
def hlen(call: Call, key: bytes) -> Reply:
    return len(_hash(call, key) or {})


@HASHES.command(
    "HDEL key field [field ...]",
    "write fast",
    "Removes fields of a hash, and the key with the last one. Answers how many existed.",
    level=2,
)
def hdel(call: Call, key: bytes, *doomed: bytes) -> Reply:
    fields = _hash(call, key)
    if fields is None:
        return 0
    call.database.prepare_change(key, fields)
    before = len(fields)
    for field in doomed:
        if field in fields:
            fields.pop(field)
    removed = before - len(fields)
    if not len(fields):
        call.database.delete(key)
    return removed
