"""Commands that support locks: fencing tokens, and a lease clock that never jumps."""

from quorate.kv.definitions.context import Context
from quorate.kv.definitions.definition import Family
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply

LEASES = Family("server")


@LEASES.command(
    "QUORATE.TOKEN",
    "write fast",
    "Returns a fencing token: a number greater than all earlier tokens, even after `FLUSHALL` or "
    "a restore. It is sent as a string, because Lua prints only 14 digits of a number.",
    level=Since.TOKENS,
)
def token(context: Context) -> Reply:
    keyspace = context.keyspace
    return b"%d" % keyspace.tokens.take(keyspace.clock.date_of(context.time_ms))


@LEASES.command(
    "QUORATE.CLOCK",
    "readonly fast",
    "Returns cluster time in milliseconds, for leases. It does not jump when the cluster's Unix "
    "time does, and it stops during an outage. A write sees the time of its log entry, and a read "
    "sees the node's estimate.",
    level=Since.TOKENS,
)
def clock(context: Context) -> Reply:
    return context.time_ms - context.keyspace.clock.origin_ms
