"""Discovers and queries the Redis servers that a live import copies from.

The source is either one server or all masters of a Redis Cluster. `Shards` finds the servers.
`Source` reads one server's replication offset, fetches individual keys and pauses writes. The
replication streams arrive on separate connections (`live/feed.py`).

Shards have no keys in common, so the order of changes across shards does not matter. This holds
only while no slot migrates: a migrated key appears as a `DEL` on one shard and a `RESTORE` on
another, in unknown order. The import therefore fails if a node reports a migration or a different
slot layout. It also fails if a shard changes a key outside its slots, which catches a slot that
moved away and back between two checks.
"""

import re
import time
from collections.abc import Iterator
from itertools import groupby, islice
from typing import Any, NamedTuple

from quorate.client.connection.access import Access
from quorate.kv.data.keyspace import DATABASES
from quorate.migration.connection import ImportConnection, is_refusal, reason_of
from quorate.migration.reports import ImportFailedError, named
from quorate.protocol.addresses import parse_address
from quorate.protocol.slots import SLOTS, slot_of
from quorate.transfer.translation import Key, Words

MAX_OUTAGE_S = 60.0
SILENCE_S = 60.0
"""How long the source may be silent. This is Redis's default `repl-timeout`.

Redis sends something to each replica every 10 s.
"""
FIRST_REPLY_S = 10.0
RETRY_PAUSE_S = 0.2
MAX_FETCH_BYTES = 8 * 1024 * 1024
"""The size limit for a batch of fetched keys, measured by their memory usage in the source."""

_TYPES = frozenset(b"hash list none set stream string zset".split())
_POSITION = [[b"INFO", b"replication"], [b"TIME"]]
_REDIRECTIONS = ("MOVED ", "ASK ")
_READS_PER_KEY = 5
_ADVICE = {
    "NOAUTH": "give --source-password-file, or set QUORATE_SOURCE_PASSWORD",
    "WRONGPASS": "check --source-user, and --source-password-file or QUORATE_SOURCE_PASSWORD",
    "NOPERM": "allow it with ACL SETUSER, or give another --source-user",
    "CLUSTERDOWN": "see `redis-cli --cluster check`",
    "OOM": "raise the maxmemory of the source",
    "without any password": "give no password for the source",
    "authority that has signed it": "give --source-ca",
    "asks for a certificate": "give --source-cert and --source-key",
    "does not speak TLS": "start the source URL with redis://",
}


_OWN_LINE = re.compile(r"^(\w+) \S+ \S*\bmyself\b.*$", re.MULTILINE)
_OPEN_MOVE = re.compile(r" \[(\d+)-[<>]-")


class SourcePosition(NamedTuple):
    """A position in the source's replication stream."""

    offset: int
    """The number of bytes of changes that the source has produced."""
    histories: tuple[bytes, ...]
    """The source's current and previous replication ids."""
    time_ms: int
    """The source's Unix time."""
    is_current: bool
    """False if the source is a replica that has lost the link to its master."""


class Fetched(NamedTuple):
    """A key that was fetched from the source."""

    key: Key
    type_name: bytes
    payload: bytes | None
    """The reply to `DUMP`; None if the key is missing or unsupported."""
    deadline_ms: int | None
    is_hidden: bool
    """Whether the key has expired but has not been deleted yet. Its type is then `none`."""


class Source:
    """Queries one Redis server, and reconnects when the connection is lost."""

    def __init__(self, address: str, access: Access) -> None:
        self.address = address
        self.access = access
        self.name = ""
        """The server's product name and version, for messages."""
        self.is_replica = self.is_in_cluster = False
        self.has_pexpiretime = False
        """Whether the server supports `PEXPIRETIME`."""
        self.has_field_deadlines = False
        """Whether the server supports `HPEXPIRETIME`."""
        self.slots: frozenset[int] | None = None
        """The server's slots if it is one of several shards, or None if it owns all keys."""
        self._connection: ImportConnection | None = None
        self._readonly_reply: object = None

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def connect(self) -> None:
        """Connects and identifies the server. Rejects a server that the import cannot follow."""
        try:
            self._connection = ImportConnection(self.address, self.access, FIRST_REPLY_S)
            (reply,) = self._connection.call([[b"INFO"]])
            self._connection.timeout_s = SILENCE_S
        except OSError as error:
            failure = source_lost(self.address, error)
            if isinstance(error, ConnectionResetError) and self.access.tls is None:
                raise ImportFailedError(
                    f"{failure} (for TLS, start the URL with rediss://)"
                ) from None
            raise failure from None
        info = fields_of(_checked(reply, b"INFO"))
        self._refuse_unfit(info)
        kind = "valkey" if "valkey_version" in info else "redis"
        self.name = f"{kind.title()} {info.get(f'{kind}_version', '')}"
        self.is_replica = info.get("role") != "master"
        self.is_in_cluster = info.get("cluster_enabled") == "1"
        if self.is_in_cluster and self.is_replica:
            self.close()  # the next connection sends `READONLY`
        probes = [[b"PEXPIRETIME"], [b"HPEXPIRETIME"]]  # without a key, which a shard may not serve
        self.has_pexpiretime, self.has_field_deadlines = (
            "unknown command" not in str(reply) for reply in self.call(probes)
        )

    def _refuse_unfit(self, info: dict[str, str]) -> None:
        if "quorate_version" in info:
            raise ImportFailedError(
                f"the source {self.address} is a node of Quorate, not a Redis. --servers names the "
                "cluster that gets the data; to copy a cluster, import a file from `quorate export`"
            )
        if "sentinel" in (info.get("redis_mode"), info.get("server_mode")):
            raise ImportFailedError(
                f"the source {self.address} is a Sentinel: give the address of the master"
            )

    def owns(self, key: Key) -> bool:
        """Whether a key belongs to this server, and not to another shard."""
        return self.slots is None or slot_of(key[1]) in self.slots

    def check_owned(self, key: Key) -> None:
        """Raises an error if a key that this server has sent belongs to another shard."""
        if not self.owns(key):
            raise _slots_have_moved(f"{self.address} has {named(key)} of another shard")

    def info(self, section: bytes) -> dict[str, str]:
        return fields_of(self.ask(b"INFO", section))

    def call(self, commands: list[Words]) -> list[Any]:
        """Runs commands and returns their replies. The commands must be safe to retry."""
        deadline = time.monotonic() + MAX_OUTAGE_S
        while True:
            try:
                if self._connection is None:
                    self._connection = ImportConnection(self.address, self.access, SILENCE_S)
                    if self.is_in_cluster and self.is_replica:  # else it redirects to its master
                        (self._readonly_reply,) = self._connection.call([[b"READONLY"]])
                replies = self._connection.call(commands)
                for reply in replies:
                    if isinstance(reply, Exception):
                        self._raise_if_not_served(str(reply))
            except OSError as error:
                self.close()
                if is_refusal(error) or time.monotonic() > deadline:
                    raise source_lost(self.address, error) from None
                time.sleep(RETRY_PAUSE_S)
            else:
                return replies

    def _raise_if_not_served(self, error: str) -> None:
        if error.startswith(("LOADING", "BUSY ", "CLUSTERDOWN")):
            raise ConnectionError(error)  # temporary, like an outage
        if error.startswith(_REDIRECTIONS):
            _checked(self._readonly_reply, b"READONLY")  # its failure only matters for key reads
            raise _slots_have_moved(f"{self.address} answers {error}")

    def ask(self, *arguments: bytes) -> Any:  # noqa: ANN401 - a reply
        """Runs a command that is expected to succeed, and returns the reply."""
        return _checked(self.call([list(arguments)])[0], arguments[0])

    def read(self, database: int, commands: list[Words]) -> list[Any]:
        selected, *replies = self.call([[b"SELECT", b"%d" % database], *commands])
        _checked(selected, b"SELECT")
        return replies

    def has_database(self, database: int) -> bool:
        return not isinstance(self.call([[b"SELECT", b"%d" % database]])[0], Exception)

    def position(self) -> SourcePosition:
        # No transaction here, because Redis 7.0 rejects all transactions while above maxmemory.
        return self._position_of(
            *map(_checked, self.call(_POSITION), (b"INFO", b"TIME"), strict=False)
        )

    def _at_instants(self, groups: list[list[Words]]) -> Iterator[tuple[SourcePosition, list[Any]]]:
        """Executes each group of reads atomically, and yields its position and its replies."""
        transactions = [[[b"MULTI"], *_POSITION, *group, [b"EXEC"]] for group in groups]
        received = iter(self.call([command for each in transactions for command in each]))
        for transaction in transactions:
            names = [arguments[0] for arguments in transaction]
            *_, results = map(_checked, islice(received, len(names)), names, strict=False)
            text, date, *replies = map(_checked, results, names[1:], strict=False)
            yield self._position_of(text, date), replies

    def _position_of(self, text: bytes, date: list[bytes]) -> SourcePosition:
        seconds, microseconds = date
        info = fields_of(text)
        if info.get("role") != "master" and not self.is_replica:
            raise ImportFailedError(
                f"the source {self.address} has become a replica, as after a failover, and the "
                "writers use another server now: import from the new master"
            )
        if info.get("role") == "master" and self.is_replica:
            raise ImportFailedError(
                f"the source {self.address} was a replica and has left its master, which may "
                "still take writes: import from the server that the writers use now"
            )
        return SourcePosition(
            int(info["master_repl_offset"]),
            tuple(info.get(name, "").encode() for name in ("master_replid", "master_replid2")),
            int(seconds) * 1000 + int(microseconds) // 1000,
            info.get("master_link_status", "up") == "up",
        )

    def fetch(self, keys: list[Key]) -> list[tuple[SourcePosition, list[Fetched]]]:
        """Fetches one or more keys from the start of the list.

        Returns:
            Positions in ascending order, each with the keys that were read at that position. Only
            a Redis Cluster yields several positions, because it limits a transaction to one slot.
        """
        groups: dict[int, dict[Key, list[Words]]] = {}
        for key, reads in self._reads_of(keys):
            groups.setdefault(slot_of(key[1]) if self.is_in_cluster else 0, {})[key] = reads
        instants = self._at_instants(
            [[read for reads in group.values() for read in reads] for group in groups.values()]
        )
        results = [
            (position, list(self._fetched(list(group), replies, position)))
            for group, (position, replies) in zip(groups.values(), instants, strict=True)
        ]
        runs = (list(run) for _, run in groupby(results, key=lambda each: each[0].offset))
        return [(run[-1][0], [key for _, fetched in run for key in fetched]) for run in runs]

    def _reads_of(self, keys: list[Key]) -> Iterator[tuple[Key, list[Words]]]:
        """Yields the commands that fetch each key, until the keys reach `MAX_FETCH_BYTES`."""
        probes: list[Words] = []
        for database, name in keys:
            probes += [[b"SELECT", b"%d" % database], [b"TYPE", name], [b"MEMORY", b"USAGE", name]]
        found = self.call(probes)
        size = 0
        for key, kind, usage in zip(keys, found[1::3], found[2::3], strict=True):
            database, name = key
            is_wanted = kind in _TYPES and database < DATABASES
            size += usage if is_wanted and isinstance(usage, int) else 0
            if key != keys[0] and size > MAX_FETCH_BYTES:
                return
            reads = [
                [b"SELECT", b"%d" % database],
                [b"TYPE", name],
                [b"DUMP" if is_wanted else b"EXISTS", name],
                [b"PEXPIRETIME" if self.has_pexpiretime else b"PTTL", name],
                [b"MEMORY", b"USAGE", name],  # only this command sees an expired key
            ]
            yield key, reads

    def _fetched(
        self, keys: list[Key], replies: list[Any], at: SourcePosition
    ) -> Iterator[Fetched]:
        start_ms = 0 if self.has_pexpiretime else at.time_ms
        columns = [replies[n::_READS_PER_KEY] for n in range(1, _READS_PER_KEY)]
        for key, kind, dump, ms, usage in zip(keys, *columns, strict=True):
            payload = dump if isinstance(dump, bytes) else None
            if payload is None and kind in _TYPES - {b"none"} and key[0] < DATABASES:
                continue  # its type has changed since the probe; it is fetched the next time
            is_hidden = kind == b"none" and usage is not None
            yield Fetched(key, kind, payload, None if ms < 0 else start_ms + ms, is_hidden)

    def keys_of(self, database: int, arguments: Words) -> list[Key]:
        """Asks the source for the keys of a command that Quorate does not know."""
        (names,) = self.call([[b"COMMAND", b"GETKEYS", *arguments]])
        return [(database, name) for name in names] if isinstance(names, list) else []

    def libraries(self) -> list[bytes]:
        """Returns the code of each library."""
        listed = self.ask(b"FUNCTION", b"LIST", b"WITHCODE")
        return [dict(zip(each[::2], each[1::2], strict=True))[b"library_code"] for each in listed]

    def has_sentinels(self) -> bool:
        _, subscribers = self.ask(b"PUBSUB", b"NUMSUB", b"__sentinel__:hello")
        return bool(subscribers)

    def pause_writes(self, duration_s: float) -> None:
        self.ask(b"CLIENT", b"PAUSE", b"%d" % (duration_s * 1000), b"WRITE")

    def unpause(self) -> None:
        self.ask(b"CLIENT", b"UNPAUSE")


def _checked(reply: Any, command: bytes) -> Any:  # noqa: ANN401 - a reply
    if isinstance(reply, Exception):
        raise ImportFailedError(
            f"the source refuses {command.decode()}: {_with_advice(str(reply))}"
        )
    return reply


def fields_of(info: object) -> dict[str, str]:
    lines = info.decode(errors="replace").splitlines() if isinstance(info, bytes) else []
    return dict(line.split(":", 1) for line in lines if ":" in line)


def _with_advice(text: str) -> str:
    advice = next((advice for sign, advice in _ADVICE.items() if sign in text), None)
    return text if advice is None else f"{text.rstrip('.')} ({advice})"


def source_lost(address: str, error: OSError) -> ImportFailedError:
    return ImportFailedError(f"cannot use the source {address}: {_with_advice(reason_of(error))}")


def _slots_have_moved(sign: str) -> ImportFailedError:
    return ImportFailedError(
        f"slots of the Redis Cluster are moving or have moved, by resharding or a failover: "
        f"{sign}. Import when `redis-cli --cluster check` finds no errors, and move no slots "
        "until the switch"
    )


# ---------------------------------------------------------------------- shards


class Shard(NamedTuple):
    """A master with its slots. The address is `HOST:PORT`."""

    node_id: str
    address: str
    slots: frozenset[int]


class _OwnLine(NamedTuple):
    """A node's own entry in its reply to `CLUSTER NODES`."""

    node_id: str
    moving_slots: list[int]
    """The slots that the node is migrating to or from another master."""


class Shards:
    """Connections to all servers of a source. The methods raise `ImportFailedError`."""

    def __init__(self, given: Source) -> None:
        self._given = given
        """The server whose address the operator specified."""
        self._sources = [given]
        self._layout: dict[str, frozenset[int]] = {}

    def __iter__(self) -> Iterator[Source]:
        return iter(self._sources)

    def __len__(self) -> int:
        return len(self._sources)

    @property
    def first(self) -> Source:
        return self._sources[0]

    def close(self) -> None:
        for source in (self._given, *self._sources):
            source.close()

    def connect(self) -> None:
        """Finds the servers. A given replica is used only if its master owns all keys."""
        given = self._given
        given.connect()
        if not given.is_in_cluster:
            return
        shards, given_id = _shards_of(given), _own_line_of(given).node_id
        if (served := sum(len(shard.slots) for shard in shards)) < SLOTS:
            raise ImportFailedError(
                f"the source {given.address} is a node of a Redis Cluster that serves only "
                f"{served:,} of {SLOTS:,} slots: repair it with `redis-cli --cluster fix`, or "
                "import the files of each shard with --replace"
            )
        self._layout = _layout_of(shards)
        if len(shards) > 1 or not given.is_replica:
            self._sources = []
            for shard in shards:
                self._add(given if shard.node_id == given_id else None, shard)
        self.check_slots()

    def _add(self, source: Source | None, shard: Shard) -> None:
        if source is None:
            source = Source(shard.address, self._given.access)
            try:
                source.connect()
            except ImportFailedError as error:
                raise ImportFailedError(
                    f"{error}. The Redis Cluster names this address for one of its masters, and "
                    "the import has to reach them all"
                ) from None
        self._sources.append(source)
        if not source.is_in_cluster or _own_line_of(source).node_id != shard.node_id:
            raise ImportFailedError(
                f"the Redis Cluster names {shard.address} for one of its masters, but another "
                "server answers there: run the import where the clients of that cluster run"
            )
        if source.is_replica:
            raise _slots_have_moved(f"{source.address} is no longer a master")
        if len(shard.slots) < SLOTS:
            source.slots = shard.slots

    def check_slots(self) -> None:
        """Raises an error if any server reports a slot that is migrating or has a new master."""
        for source in self._sources if self._layout else []:
            if moving := _own_line_of(source).moving_slots:
                raise _slots_have_moved(f"{source.address} is moving slot {moving[0]}")
            if _layout_of(_shards_of(source)) != self._layout:
                raise _slots_have_moved(f"{source.address} names other masters for some slots")


def _shards_of(source: Source) -> list[Shard]:
    host, _ = parse_address(source.address)
    return shards_in(source.ask(b"CLUSTER", b"SLOTS"), host)


def _layout_of(shards: list[Shard]) -> dict[str, frozenset[int]]:
    return {shard.node_id: shard.slots for shard in shards}


def shards_in(reply: list[Any], asked_host: str) -> list[Shard]:
    """Returns the shards in a `CLUSTER SLOTS` reply, ordered by their first slots.

    Args:
        reply: for each range, its first and last slot, its master, and its replicas.
        asked_host: the host that sent the reply. It is used wherever the reply omits a host.
    """
    slots: dict[tuple[str, str], set[int]] = {}
    for first, last, (endpoint, port, node_id, *_), *_ in sorted(reply, key=lambda each: each[0]):
        host = asked_host if endpoint in {None, b"", b"?"} else endpoint.decode(errors="replace")
        address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        slots.setdefault((node_id.decode(), address), set()).update(range(first, last + 1))
    return [Shard(*node, frozenset(owned)) for node, owned in slots.items()]


def _own_line_of(source: Source) -> _OwnLine:
    """Reads a node's own `CLUSTER NODES` line, the only line that shows its slot migrations."""
    found = _OWN_LINE.search(source.ask(b"CLUSTER", b"NODES").decode(errors="replace"))
    if found is None:
        return _OwnLine("", [])
    return _OwnLine(found[1], [int(slot) for slot in _OPEN_MOVE.findall(found[0])])
