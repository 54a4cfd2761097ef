"""The commands on hashes: values by field, in one key."""

from quorate.kv.definition import Family
from quorate.kv.hash_value import Hash
from quorate.kv.keyspace import Call
from quorate.kv.replies import Reply

HASHES = Family("hash", "Hashes")


@HASHES.command(
    "HSET key field value [field value ...]",
    "write denyoom fast",
    "Sets fields of a hash. Answers how many of them are new.",
    level=2,
)
def hset(call: Call, key: bytes, *pairs: bytes) -> Reply:
    if max(map(len, pairs)) > call.keyspace.max_value_bytes:
        raise call.keyspace.too_long()
    fields, now_ms = call.collection(key, Hash), call.keyspace.clock.now_ms
    call.database.prepare_change(key, fields)
    added = 0
    for position in range(0, len(pairs), 2):
        field = pairs[position]
        if fields.deadlines is not None:
            if fields.value_at(field, now_ms) is None:
                fields.pop(field)
            fields.set_deadline(field, None)
        added += fields.set(field, pairs[position + 1]) is None
    call.database.update(key, fields)
    return added


@HASHES.command("HGET key field", "readonly fast", "The value of a field, or nil.", level=2)
def hget(call: Call, key: bytes, field: bytes) -> Reply:
    return call.collection(key, Hash).value_at(field, call.keyspace.clock.now_ms)


@HASHES.command(
    "HMGET key field [field ...]",
    "readonly fast",
    "The values of several fields, and nil for missing ones.",
    level=2,
)
def hmget(call: Call, key: bytes, *fields: bytes) -> Reply:
    of_key = call.collection(key, Hash)
    values = [of_key.value_at(field, call.keyspace.clock.now_ms) for field in fields]
    call.check_reply(sum(len(value) for value in values if value is not None))
    return values


@HASHES.command(
    "HEXISTS key field", "readonly fast", "1 if a field exists, else 0.", level=2, keys="-"
)
def hexists(call: Call, key: bytes, field: bytes) -> Reply:
    return int(hget(call, key, field) is not None)


@HASHES.command("HLEN key", "readonly fast", "How many fields a hash has.", level=2, keys="-")
def hlen(call: Call, key: bytes) -> Reply:
    fields = call.collection(key, Hash)
    return len(fields) - fields.expired_at(call.keyspace.clock.now_ms)


@HASHES.command(
    "HDEL key field [field ...]",
    "write fast",
    "Removes fields of a hash, and the key with the last one. Answers how many existed.",
    level=2,
)
def hdel(call: Call, key: bytes, *doomed: bytes) -> Reply:
    fields, now_ms = call.collection(key, Hash), call.keyspace.clock.now_ms
    if not len(fields):
        return 0
    call.database.prepare_change(key, fields)
    before = len(fields)
    for field in doomed:
        if fields.value_at(field, now_ms) is not None:
            fields.pop(field)
    call.database.update(key, fields)
    return before - len(fields)
