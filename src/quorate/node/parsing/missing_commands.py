"""The commands of Redis 7.2 that Quorate does not have; docs/reference/differences.md says why.

ACL rules may name them, so that users can be copied from a Redis server.
"""

_COMMANDS = """
asking bgrewriteaof cluster failover lolwut migrate module pfdebug pfselftest psync readonly
readwrite replconf replicaof restore-asking save shutdown slaveof sync
"""

MISSING_COMMANDS = frozenset(_COMMANDS.split())
MISSING_SUBCOMMANDS = frozenset({"client|pause", "script|debug"})

_LATER = """
arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset
arnext arop arring arscan arseek arset client|capa client|import-source clusterscan commandlog
hotkeys increx script|show trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks
vrandmember vrange vrem vsetattr vsim xackdel xcfgset xdelex xidmprecord xnack
"""

LATER_NAMES = frozenset(_LATER.split())
"""The commands and subcommands that Quorate lacks of later releases: Redis 8.8 and Valkey 9.1."""
