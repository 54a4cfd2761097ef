"""Feature levels, and the rules that each one adds.

A *feature level* is a number that stands for everything that an entry of the log can mean. An entry
sets it, and each later entry is applied by its rules, so nodes of different releases keep equal
states. What an entry does at a released level never changes: a change is a rule of a new level.

Code asks for a rule by its name, as in `level >= Since.USERS`. A command names the level that adds
it in its own definition. `wire.announcement` says which levels are released.
"""

from typing import Final


class Since:
    """The feature level from which each rule holds."""

    LOGGED_COMMANDS: Final = 2
    """An entry may hold any command with its arguments. Level 1 has only four kinds of write."""
    DATES: Final = 2
    """Entries have a Unix time, and keys can expire."""
    DATABASES: Final = 2
    """There are 16 databases instead of one."""
    TRANSACTIONS: Final = 2
    """`MULTI`, `EXEC` and `WATCH`."""
    LARGE_VALUES: Final = 2
    """Values have up to 64 MiB, and no request times out while a large entry is replicated."""
    STORED_REPLY_LIMIT: Final = 2
    """The replies that all sessions keep have a common limit."""

    BITFIELDS: Final = 3
    """`BITFIELD`. Level 3 only adds commands."""

    USERS: Final = 4
    """There are more users than `default`, and each entry is checked for its user's permissions."""

    COLLECTIONS: Final = 5
    """Lists, sets, sorted sets and all commands on hashes."""
    OWN_WORK: Final = 5
    """Commands added at this level or later count their own work and check their reply's size."""
    MAX_MEMORY: Final = 5
    """`maxmemory` refuses writes."""
    ENTRY_WORK_LIMIT: Final = 5
    """After much work, the remaining commands of an entry are postponed."""
    OLDEST_WRITES: Final = 5
    """A session's oldest open write is executed even if its stored replies are at their limit."""

    SCRIPTS: Final = 6
    """Lua scripts and functions."""
    BATCH_SESSIONS: Final = 6
    """Clients open sessions that execute pipelines in order."""

    WORK_CEILING: Final = 7
    """All work is counted, and `max-work-ms` replaces the caps of single commands."""
    REPLY_LIMIT: Final = 7
    """Every command checks the size of its reply before it makes the reply."""
    LONG_TRANSACTIONS: Final = 7
    """Memory and work limit a transaction, not its length, and it is undone at a limit."""
    MEMORY_MARGIN: Final = 7
    """No command takes the data beyond a margin above `maxmemory`."""
    FITTED_MEMORY: Final = 7
    """`maxmemory` has a default from the nodes' memory, and the limits on replies follow it."""
    CLUSTER_SETTINGS: Final = 7
    """One entry changes any settings of the cluster together."""
    EVICTION: Final = 7
    """`maxmemory-policy` can evict keys, and nodes log which keys they have read."""
    TRACKING: Final = 7
    """`CLIENT TRACKING`. It is local to a node, and all nodes of this level have it."""
    READ_TRANSACTIONS: Final = 7
    """A transaction without writes is a read. Earlier levels have other limits on its replies."""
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
    """`FLUSHDB` and `FLUSHALL` abort no transaction that watches only missing keys."""
    MESSAGES: Final = 7
    """Publish and subscribe, with replicated counts of subscribers and permissions on channels."""
    DATE_CORRECTION: Final = 7
    """An operator can correct the cluster's Unix time."""
    COMPARISON: Final = 7
    """Nodes compare their contents at entries of the log."""
    CLUSTER_IDENTITY: Final = 7
    """Every cluster has an identity, and every node knows it."""
    TOKENS: Final = 7
    """Fencing tokens, which keep growing in a restored cluster, and cluster time for scripts."""
    FEEDS: Final = 7
    """Change feeds: the machine appends each change below a prefix to a stream."""

    HIGH_CEILING: Final = 8
    """`max-work-ms` allows minutes, and the retries of a script that has used them end early."""
    SCRIPT_MEMORY: Final = 8
    """A script's memory, which grows with `maxmemory`, also limits the replies that it gets."""
    SCRIPT_FORMULAS: Final = 8
    """Scripts are priced by formula. Strings that collide in Lua are collected early."""
    RESERVE: Final = 8
    """A full cluster judges writes by what they do, and lends memory to those of workers."""
    REDIS_7_4: Final = 8
    """Nodes report Redis 7.4. `XREAD` takes `+`, and a range of bits is checked before its key.
    Scripts have `server`, `os.clock`, `BLOCK` and `WAITAOF`, and any bytes in their errors."""
    DROPPED_EVENTS: Final = 8
    """Key-space events that a node cannot hold back are dropped, and do not undo their write."""
    PREFERRED_LEADER: Final = 8
    """An entry names the members that should lead."""
    SESSION_MEMORY: Final = 8
    """Stored replies count with their overhead, and closed or unused sessions make room."""
    SCRIPT_CACHE_MEMORY: Final = 8
    """The caches of scripts shrink with `maxmemory`."""
    SUBSCRIPTION_RESERVE: Final = 8
    """Subscriptions may exceed their limit while nodes disconnect the largest subscribers."""
    RULINGS: Final = 8
    """A command of a class that fails on every member is skipped."""
    EXACT_RETRY: Final = 8
    """After an aborted transaction, changes of its watched keys are recorded for each key alone."""
    UNCHANGED_KEYS: Final = 8
    """`HDEL`, `SETBIT` and `GETEX` without effect are no change for `WATCH` and tracking."""
    PURGE_HELP: Final = 8
    """`MEMORY HELP`, whose reply a script can store, says what `PURGE` does at every level."""
