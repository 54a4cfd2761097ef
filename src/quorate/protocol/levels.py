"""Lists the feature levels, and the rules that each level adds.

A *feature level* is a version number for the meaning of log entries. One entry sets the level, and
all later entries are applied by that level's rules, so nodes on different releases keep identical
states. What an entry does at a released level never changes: any change needs a new level.

Code tests for a rule by name, as in `level >= Since.USERS`. A command's definition states the level
that introduced the command. `wire.announcement` says which levels are released.
"""

from typing import Final


class Since:
    """The feature level that introduced each rule."""

    LOGGED_COMMANDS: Final = 2
    """An entry may hold any command with its arguments. Level 1 has only four kinds of write."""
    DATES: Final = 2
    """Entries have a Unix time, and keys can expire."""
    DATABASES: Final = 2
    """There are 16 databases instead of one."""
    TRANSACTIONS: Final = 2
    """`MULTI`, `EXEC` and `WATCH`."""
    LARGE_VALUES: Final = 2
    """Values may be up to 64 MiB, and no request times out while a large entry is replicated."""
    STORED_REPLY_LIMIT: Final = 2
    """The stored replies of all sessions share one size limit."""

    BITFIELDS: Final = 3
    """`BITFIELD`. Level 3 only adds commands."""

    USERS: Final = 4
    """Users besides `default` exist, and each entry is checked against its user's permissions."""

    COLLECTIONS: Final = 5
    """Lists, sets, sorted sets and all commands on hashes."""
    OWN_WORK: Final = 5
    """Commands added at this level or later count their own work and check their reply's size."""
    MAX_MEMORY: Final = 5
    """Writes are rejected at `maxmemory`."""
    ENTRY_WORK_LIMIT: Final = 5
    """Once an entry exceeds its work limit, its remaining commands are postponed."""
    OLDEST_WRITES: Final = 5
    """A session's oldest open write is executed even if its stored replies are at their limit."""

    SCRIPTS: Final = 6
    """Lua scripts and functions."""
    BATCH_SESSIONS: Final = 6
    """Clients open sessions that execute pipelines in order."""

    WORK_CEILING: Final = 7
    """All work is counted, and `max-work-ms` replaces the per-command caps."""
    REPLY_LIMIT: Final = 7
    """Every command checks the size of its reply before it makes the reply."""
    LONG_TRANSACTIONS: Final = 7
    """A transaction is limited by memory and work, not by length, and is rolled back at a limit."""
    MEMORY_MARGIN: Final = 7
    """No command takes the data beyond a margin above `maxmemory`."""
    FITTED_MEMORY: Final = 7
    """The default `maxmemory` depends on the nodes' memory, and reply limits scale with it."""
    CLUSTER_SETTINGS: Final = 7
    """A single entry can change several cluster settings together."""
    EVICTION: Final = 7
    """`maxmemory-policy` can evict keys, and nodes log which keys they have read."""
    TRACKING: Final = 7
    """`CLIENT TRACKING`. It is local to a node, and all nodes of this level have it."""
    READ_TRANSACTIONS: Final = 7
    """A transaction without writes runs as a read. Earlier levels limit its replies differently."""
    KEY_EVENTS: Final = 7
    """`notify-keyspace-events` publishes the changes of keys."""
    SET_COMPARISONS: Final = 7
    """`SET` has the options `IFNE`, `IFDEQ` and `IFDNE`."""
    REPLY_PARTS: Final = 7
    """A session stores a long array in parts."""
    STRING_PARTS: Final = 7
    """A snapshot holds a long string in parts."""
    BLOCKING: Final = 7
    """Blocking commands, the attempts that nodes make for them, and putting elements back."""
    NODE_WRITES: Final = 7
    """A node opens a second session, for writes of its own."""
    CORRECTED_REPLIES: Final = 7
    """Some rare calls get Redis's result or error, which earlier levels do not give."""
    WATCHES_SURVIVE_FLUSH: Final = 7
    """`FLUSHDB` and `FLUSHALL` do not abort a transaction that watches only missing keys."""
    MESSAGES: Final = 7
    """Publish and subscribe, with replicated counts of subscribers and permissions on channels."""
    DATE_CORRECTION: Final = 7
    """An operator can correct the cluster's Unix time."""
    COMPARISON: Final = 7
    """Nodes compare their contents at designated log entries."""
    CLUSTER_IDENTITY: Final = 7
    """Every cluster has an identity, and every node knows it."""
    TOKENS: Final = 7
    """Fencing tokens, which keep growing in a restored cluster, and cluster time for scripts."""
    FEEDS: Final = 7
    """Change feeds: the state machine appends each change under a key prefix to a stream."""

    HIGH_CEILING: Final = 8
    """`max-work-ms` allows minutes. Retries of a script that used them up are stopped early."""
    SCRIPT_MEMORY: Final = 8
    """A script's memory limit grows with `maxmemory`, and also covers the replies it receives."""
    SCRIPT_FORMULAS: Final = 8
    """Script work is computed by formula. Strings that collide in Lua are collected early."""
    RESERVE: Final = 8
    """At `maxmemory`, writes are judged by their effect, and workers' writes may use a reserve."""
    REDIS_7_4: Final = 8
    """Nodes report Redis 7.4. `XREAD` accepts `+`, and a bit range is checked before its key.
    Scripts can use `server`, `os.clock`, `BLOCK` and `WAITAOF`, and any bytes in their errors.
    """
    DROPPED_EVENTS: Final = 8
    """Keyspace events that a node cannot buffer are dropped, and their write is not rolled back."""
    PREFERRED_LEADER: Final = 8
    """An entry names the members that should lead."""
    SESSION_MEMORY: Final = 8
    """Stored reply sizes include overhead, and closed or unused sessions give up their space."""
    SCRIPT_CACHE_MEMORY: Final = 8
    """Script caches shrink with `maxmemory`."""
    SUBSCRIPTION_RESERVE: Final = 8
    """Subscriptions may exceed their limit while nodes disconnect the largest subscribers."""
    RULINGS: Final = 8
    """A replicated class's command is skipped if it fails on every member."""
    EXACT_RETRY: Final = 8
    """After a transaction aborts, changes to its watched keys are recorded key by key."""
    UNCHANGED_KEYS: Final = 8
    """A no-op `HDEL`, `SETBIT` or `GETEX` does not count as a change for `WATCH` and tracking."""
    PURGE_HELP: Final = 8
    """`MEMORY HELP`, whose reply a script can store, says what `PURGE` does at every level."""

    PACKED_COLLECTIONS: Final = 9
    """Collections of up to 512 members are packed, and entries gradually pack the existing ones."""
    SMALL_DEADLINES: Final = 9
    """A deadline's computed memory no longer includes a copy of its key."""
    PROMPT_FREEING: Final = 9
    """Writes free expired keys, and are never rejected because of the memory of expired keys."""
    LARGE_NODES: Final = 9
    """The memory for rolling back is limited further, which allows a higher `maxmemory`."""

    COMPACT_LISTS: Final = 10
    """The computed memory of a long list is that of its packed chunks."""
    EARLY_PACKING: Final = 10
    """A collection is packed again at 7/8 of the limits. A hash that had deadlines waits."""
    BOUNDED_FREEING: Final = 10
    """A write frees only as many expired keys as it needs."""
    SIZE_UNITS: Final = 10
    """`CONFIG SET` accepts every size that command-line options accept, such as `1.5GiB`."""
    LFU_ERRORS: Final = 10
    """`OBJECT IDLETIME` under an LFU policy, and `OBJECT FREQ` without one, fail as in Redis."""

    GUARDED_VALUES: Final = 11
    """Feeds, and writes that reply with stored values, need the right to read those values."""
    LASTING_LOCKS: Final = 11
    """Flushes and swaps leave locks and the positions of feed consumers in their database."""
    PACKED_DEADLINES: Final = 11
    """A small hash is packed even if some of its fields expire."""
    KEPT_FUNCTIONS: Final = 11
    """A call of a function that holds no state does not load its library, or pay for that."""

    NAMED_SUBSCRIBERS: Final = 12
    """A subscriber that has a name is counted exactly once while it moves between nodes."""
    PENDING_ENTRIES: Final = 12
    """A transaction can require that stream entries are still pending."""
    PORTABLE_ERRORS: Final = 12
    """A class's replicated reply omits the wording of errors that other code has raised."""
