"""The commands of Redis 7.2 that Quorate does not have; docs/reference/differences.md says why.

ACL rules may name them, so that users can be copied from a Redis server.
"""

_COMMANDS = """
asking bgrewriteaof cluster dump
failover lolwut migrate module pfdebug pfselftest psubscribe psync publish pubsub
punsubscribe readonly readwrite replconf replicaof restore restore-asking save shutdown slaveof
spublish ssubscribe subscribe sunsubscribe sync unsubscribe waitaof xack xadd xautoclaim
xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim
"""
_SUBCOMMANDS = """
client|caching client|getredir client|pause client|tracking client|trackinginfo
command|getkeys command|getkeysandflags command|list memory|doctor memory|malloc-stats memory|purge
memory|stats script|debug
"""

MISSING_COMMANDS = frozenset(_COMMANDS.split())
MISSING_SUBCOMMANDS = frozenset(_SUBCOMMANDS.split())
