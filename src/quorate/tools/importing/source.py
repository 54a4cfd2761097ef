"""The second connection to a running Redis: for its offset, single keys, and the pause."""

import time
from collections.abc import Iterator
from typing import Any, NamedTuple

from quorate.client.connection.access import Access
from quorate.kv.data.keyspace import DATABASES
from quorate.tools.importing.connection import ImportConnection, is_refusal, reason_of
from quorate.tools.importing.reports import ImportFailedError
from quorate.transfer.loading import Words
from quorate.transfer.translation import Key

MAX_OUTAGE_S = 60.0
SILENCE_S = 60.0
"""The default `repl-timeout` of Redis, which sends a replica something every 10 s."""
FIRST_REPLY_S = 10.0
RETRY_PAUSE_S = 0.2
MAX_FETCH_BYTES = 8 * 1024 * 1024
"""Keys are fetched together while their memory in the source is below this."""

_TYPES = frozenset(b"hash list none set stream string zset".split())
_POSITION = [[b"INFO", b"replication"], [b"TIME"]]
_ADVICE = {
    "NOAUTH": "give --source-password-file, or set QUORATE_SOURCE_PASSWORD",
    "WRONGPASS": "check --source-user, and --source-password-file or QUORATE_SOURCE_PASSWORD",
    "NOPERM": "allow it with ACL SETUSER, or give another --source-user",
    "OOM": "raise the maxmemory of the source",
    "without any password": "give no password for the source",
    "authority that has signed it": "give --source-ca",
    "asks for a certificate": "give --source-cert and --source-key",
    "does not speak TLS": "begin the source with redis://",
}


def _with_advice(text: str) -> str:
    advice = next((advice for sign, advice in _ADVICE.items() if sign in text), None)
    return text if advice is None else f"{text.rstrip('.')} ({advice})"


def source_lost(address: str, error: OSError) -> ImportFailedError:
    return ImportFailedError(f"cannot use the source {address}: {_with_advice(reason_of(error))}")


class SourcePosition(NamedTuple):
    """A position in the source's replication stream.

    Attributes:
        offset: how many bytes of changes it has made.
        histories: its replication ids, the current and the previous one.
        time_ms: its Unix time.
        is_current: false for a replica that is cut off from its master.
    """

    offset: int
    histories: tuple[bytes, ...]
    time_ms: int
    is_current: bool


class Fetched(NamedTuple):
    """A key of the source.

    Attributes:
        payload: the reply to `DUMP`; None if the key is missing or unsupported.
        is_hidden: whether it has expired, and is not deleted yet. Its type is then `none`.
    """

    key: Key
    type_name: bytes
    payload: bytes | None
    deadline_ms: int | None
    is_hidden: bool


class Source:
    """Queries a Redis, and reconnects when the connection is lost.

    Attributes:
        name: its product name and version, for messages.
        is_replica: whether it has a master.
        has_dates: whether it has `PEXPIRETIME`.
        has_field_deadlines: whether it has `HPEXPIRETIME`.
    """

    def __init__(self, address: str, access: Access) -> None:
        self.address = address
        self.access = access
        self.name = ""
        self.is_replica = self.has_dates = self.has_field_deadlines = False
        self._is_in_cluster = False
        self._connection: ImportConnection | None = None

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def connect(self) -> None:
        """Finds out what the source is, and refuses one that cannot be followed."""
        try:
            self._connection = ImportConnection(self.address, self.access, FIRST_REPLY_S)
            (reply,) = self._connection.call([[b"INFO"]])
            self._connection.timeout_s = SILENCE_S
        except OSError as error:
            failure = source_lost(self.address, error)
            if isinstance(error, ConnectionResetError) and self.access.tls is None:
                raise ImportFailedError(f"{failure} (for TLS, begin it with rediss://)") from None
            raise failure from None
        info = fields_of(_checked(reply, b"INFO"))
        self._refuse_unfit(info)
        kind = "valkey" if "valkey_version" in info else "redis"
        self.name = f"{kind.title()} {info.get(f'{kind}_version', '')}"
        self.is_replica = info.get("role") != "master"
        probes = [[b"PEXPIRETIME", b""], [b"HPEXPIRETIME", b"", b"FIELDS", b"1", b""]]
        self.has_dates, self.has_field_deadlines = (
            "unknown command" not in str(reply) for reply in self.call(probes)
        )

    def _refuse_unfit(self, info: dict[str, str]) -> None:
        if "quorate_version" in info:
            raise ImportFailedError(
                f"the source {self.address} is a node of Quorate, not a Redis. --servers names the "
                "cluster that gets the data; to copy a cluster, import a file of `quorate export`"
            )
        if "sentinel" in (info.get("redis_mode"), info.get("server_mode")):
            raise ImportFailedError(
                f"the source {self.address} is a Sentinel: give the address of the master"
            )
        self._is_in_cluster = info.get("cluster_enabled") == "1"
        self.refuse_shard()

    def refuse_shard(self) -> None:
        """Refuses a node of a Redis Cluster that has only a part of the keys."""
        if not self._is_in_cluster:
            return
        shards = fields_of(self.ask(b"CLUSTER", b"INFO")).get("cluster_size")
        if shards not in {"0", "1"}:
            raise ImportFailedError(
                f"the source {self.address} is one of {shards} shards of a Redis Cluster, and "
                "has only a part of the keys: stop the writers, and import an .rdb file of "
                "each shard with --replace"
            )
        (reply,) = self.call([[b"EXISTS", b""]])
        if str(reply).startswith("MOVED") and self.info(b"replication").get("role") == "master":
            raise ImportFailedError(
                f"the source {self.address} is a node of a Redis Cluster without slots, and has "
                f"no keys: import from {str(reply).rpartition(' ')[2]}"
            )

    def info(self, section: bytes) -> dict[str, str]:
        return fields_of(self.ask(b"INFO", section))

    def call(self, commands: list[Words]) -> list[Any]:
        """Returns the replies to commands that may be repeated."""
        deadline = time.monotonic() + MAX_OUTAGE_S
        while True:
            try:
                if self._connection is None:
                    self._connection = ImportConnection(self.address, self.access, SILENCE_S)
                replies = self._connection.call(commands)
                for reply in replies:
                    if isinstance(reply, Exception) and str(reply).startswith(("LOADING", "BUSY ")):
                        raise ConnectionError(str(reply))  # temporary, like an outage
            except OSError as error:
                self.close()
                if is_refusal(error) or time.monotonic() > deadline:
                    raise source_lost(self.address, error) from None
                time.sleep(RETRY_PAUSE_S)
            else:
                return replies

    def ask(self, *arguments: bytes) -> Any:  # noqa: ANN401 - a reply
        """Returns the reply to a command that has no reason to fail."""
        return _checked(self.call([list(arguments)])[0], arguments[0])

    def read(self, database: int, commands: list[Words]) -> list[Any]:
        selected, *replies = self.call([[b"SELECT", b"%d" % database], *commands])
        _checked(selected, b"SELECT")
        return replies

    def has_database(self, database: int) -> bool:
        return not isinstance(self.call([[b"SELECT", b"%d" % database]])[0], Exception)

    def position(self) -> SourcePosition:
        # No transaction: Redis 7.0 refuses all transactions while it is above its maxmemory.
        return self._position_of(*map(_checked, self.call(_POSITION), (b"INFO", b"TIME")))

    def _at_one_instant(self, commands: list[Words]) -> tuple[SourcePosition, list[Any]]:
        """Executes reads, and returns their place in the stream of changes with their replies."""
        commands = [*_POSITION, *commands]
        transaction = [[b"MULTI"], *commands, [b"EXEC"]]
        *_, results = map(
            _checked, self.call(transaction), [arguments[0] for arguments in transaction]
        )
        text, date, *replies = map(_checked, results, [arguments[0] for arguments in commands])
        return self._position_of(text, date), replies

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

    def fetch(self, keys: list[Key]) -> tuple[SourcePosition, list[Fetched]]:
        """Fetches a prefix of these keys, at least one key, atomically."""
        probes: list[Words] = []
        for database, name in keys:
            probes += [[b"SELECT", b"%d" % database], [b"TYPE", name], [b"MEMORY", b"USAGE", name]]
        found = self.call(probes)
        commands: list[Words] = []
        size = 0
        for (database, name), kind, usage in zip(keys, found[1::3], found[2::3], strict=True):
            is_wanted = kind in _TYPES and database < DATABASES
            size += usage if is_wanted and isinstance(usage, int) else 0
            if commands and size > MAX_FETCH_BYTES:
                break
            commands += [
                [b"SELECT", b"%d" % database],
                [b"TYPE", name],
                [b"DUMP" if is_wanted else b"EXISTS", name],
                [b"PEXPIRETIME" if self.has_dates else b"PTTL", name],
                [b"MEMORY", b"USAGE", name],  # unlike the others, it finds a hidden key
            ]
        position, replies = self._at_one_instant(commands)
        return position, list(self._fetched(keys, replies, position))

    def _fetched(
        self, keys: list[Key], replies: list[Any], at: SourcePosition
    ) -> Iterator[Fetched]:
        start_ms = 0 if self.has_dates else at.time_ms
        columns = [replies[n::5] for n in (1, 2, 3, 4)]
        for key, kind, dump, ms, usage in zip(keys, *columns, strict=False):
            payload = dump if isinstance(dump, bytes) else None
            if payload is None and kind in _TYPES - {b"none"} and key[0] < DATABASES:
                continue  # its type has changed since the probe; it is fetched the next time
            is_hidden = kind == b"none" and usage is not None
            yield Fetched(key, kind, payload, None if ms < 0 else start_ms + ms, is_hidden)

    def keys_of(self, database: int, arguments: Words) -> list[Key]:
        """Returns the keys of a command that Quorate does not know."""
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
