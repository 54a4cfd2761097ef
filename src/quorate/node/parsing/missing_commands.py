"""The commands of Redis 7.2 that Quorate does not have; docs/reference/differences.md says why.

ACL rules may name them, so that users can be copied from a Redis server.
"""

_COMMANDS = """
asking bgrewriteaof cluster failover lolwut migrate module pfdebug pfselftest psync readonly
readwrite replconf replicaof restore-asking save shutdown slaveof sync
"""

MISSING_COMMANDS = frozenset(_COMMANDS.split())
MISSING_SUBCOMMANDS = frozenset({"client|pause", "script|debug"})
