"""Commands that support locks: fencing tokens, and a lease clock that never jumps."""

from quorate.kv.table.context import Context
from quorate.kv.table.definition import Family
from quorate.protocol.levels import Since
from quorate.protocol.replies import Reply

LEASES = Family("server")


@LEASES.command(
    "QUORATE.TOKEN",
    "write fast",
    "A fencing token: a number greater than all earlier ones, also after `FLUSHALL` or a restore. "
    "It is sent as a string, because Lua prints only 14 digits of a number.",
    level=Since.TOKENS,
)
def token(context: Context) -> Reply:
    keyspace = context.keyspace
    return b"%d" % keyspace.tokens.take(keyspace.clock.date_of(context.time_ms))


@LEASES.command(
    "QUORATE.CLOCK",
    "readonly fast",
    "Cluster time in milliseconds, for leases. It does not jump with the date, and stands still in "
    "an outage. A write sees the time of its entry, and a read the node's estimate.",
    level=Since.TOKENS,
)
def clock(context: Context) -> Reply:
    return context.time_ms - context.keyspace.clock.origin_ms
