"""Verifies a live import by comparing every key's type, value and deadline on both sides.

The source and the cluster are read in pages with the same commands, and each key is reduced to a
fingerprint. Keys and hash fields keep expiring during the comparison. A key that differs is
therefore read again, ignoring any data that expires before both sides have been read.

`UnsentChanges` is a faster comparison that checks only the lengths of strings.
"""

import hashlib
import re
import time
from collections.abc import Callable, Generator, Iterator
from typing import Any, NamedTuple

from quorate.kv.data.feed_definition import is_lasting
from quorate.kv.data.keyspace import DATABASES
from quorate.migration.deadlines import MAX_CLOCK_DIFFERENCE_MS
from quorate.migration.ledger import KeySet
from quorate.migration.reports import Console, ImportFailedError, counted
from quorate.migration.source import Shards, Source
from quorate.migration.target import Target
from quorate.transfer.translation import Key, Words

PAGE_KEYS = 250
PAGE_MEMBERS = 100
"""The size of a collection's first page. Later pages are up to ten times as large."""
PAGE_BYTES = 64 * 1024
REREADS = 3
_EXPIRY_MARGIN_MS = 200
_OLD_PRECISION_MS = 1000
"""The deadline tolerance for Redis before version 7, which reports only the remaining TTL."""
_ERRORS_OF_CHANGED_KEYS = ("WRONGTYPE", "NOGROUP", "ERR no such key")
"""Errors to ignore: a stream just expired, or a client changed a key (the switch detects that)."""

_Side = Source | Target
_Reading = Generator[Words, Any, int]
"""A generator that reads one key: yields commands, receives replies, returns a sum of hashes."""


class _Fingerprint(NamedTuple):
    kind: bytes = b"none"
    value: int = 0
    deadline_ms: int = -2


class Comparison:
    """Compares one source server with the cluster, ignoring keys that belong to other shards."""

    def __init__(
        self, source: Source, target: Target, is_left_out: Callable[[Key], bool], console: Console
    ) -> None:
        self.keys = 0
        """The number of the source's keys that were compared."""
        self._source = source
        self._target = target
        self._is_left_out = is_left_out
        self._console = console

    def differences(self) -> Iterator[tuple[Key, str]]:
        """Yields each key that differs, with a description of the difference."""
        for database in range(DATABASES):
            has_database = self._source.has_database(database)
            if has_database:
                for names in self._pages(self._source, database):
                    self.keys += len(names)
                    yield from self._confirmed(database, names)
            for names in self._pages(self._target, database):
                if not has_database:
                    yield from (((database, name), "only the cluster has it") for name in names)
                    continue
                found = _read(self._source, database, [[b"EXISTS", name] for name in names])
                surplus = [name for name, exists in zip(names, found, strict=True) if not exists]
                yield from self._confirmed(database, surplus)

    def _pages(self, side: _Side, database: int) -> Iterator[list[bytes]]:
        for page in scan(side, database):
            self._console.show_progress(f"comparing: {counted(self.keys, 'key')}")
            owned = filter(self._source.owns, ((database, name) for name in page))
            if names := [key[1] for key in owned if not self._is_left_out(key)]:
                yield names

    def _confirmed(self, database: int, names: list[bytes]) -> Iterator[tuple[Key, str]]:
        found: dict[bytes, str] = {}
        cutoff_ms = 0
        for _ in range(1 + REREADS):
            if not names:
                return
            begun = time.monotonic()
            ours = self._fingerprints(self._target, database, names, cutoff_ms)
            theirs = self._fingerprints(self._source, database, names, cutoff_ms)
            differences = zip(names, map(self._difference, theirs, ours, strict=False), strict=True)
            found = {name: difference for name, difference in differences if difference}
            if names := list(found):
                source_ms = self._source.position().time_ms
                # Cap the allowance for clock skew. If the cluster's clock is far ahead and has
                # expired a key early, that must count as a difference.
                ahead_ms = min(self._target.time_ms() - source_ms, MAX_CLOCK_DIFFERENCE_MS)
                now_ms = source_ms + max(0, ahead_ms)
                cutoff_ms = now_ms + _EXPIRY_MARGIN_MS + int(2000 * (time.monotonic() - begun))
        for name, difference in found.items():
            yield (database, name), difference

    def _difference(self, theirs: _Fingerprint, ours: _Fingerprint) -> str:
        if ours.kind != theirs.kind:
            if b"none" in (ours.kind, theirs.kind):
                return f"only the {'source' if ours.kind == b'none' else 'cluster'} has it"
            return f"its type is {theirs.kind.decode()}, and {ours.kind.decode()} in the cluster"
        if ours.value != theirs.value:
            return "the values differ"
        tolerance_ms = 0 if self._source.has_pexpiretime else _OLD_PRECISION_MS
        is_equal = abs(ours.deadline_ms - theirs.deadline_ms) <= tolerance_ms
        return "" if is_equal else "the deadlines differ"

    def _fingerprints(
        self, side: _Side, database: int, names: list[bytes], cutoff_ms: int
    ) -> list[_Fingerprint]:
        """Fingerprints a batch of keys. Data that expires by `cutoff_ms` counts as missing."""
        has_pexpiretime = side is self._target or self._source.has_pexpiretime
        start_ms = 0 if has_pexpiretime else self._source.position().time_ms
        asked = (b"TYPE", b"PEXPIRETIME" if has_pexpiretime else b"PTTL")
        heads = _read(side, database, [[command, name] for name in names for command in asked])
        kinds, deadlines = heads[::2], [ms if ms < 0 else start_ms + ms for ms in heads[1::2]]
        fields_cutoff_ms = cutoff_ms if self._source.has_field_deadlines else None
        readings = [
            _stream(name, has_counters=self._source.has_pexpiretime)
            if kind == b"stream"
            else _reading(name, kind, fields_cutoff_ms)
            for name, kind in zip(names, kinds, strict=True)
        ]
        return [
            _Fingerprint(kind, value, ms) if value and not 0 <= ms <= cutoff_ms else _Fingerprint()
            for kind, value, ms in zip(
                kinds, _run(side, database, readings), deadlines, strict=True
            )
        ]


class UnsentChanges:
    """Finds strings that the source has changed without replicating the change.

    `BITFIELD` creates or zero-extends its key before it attempts its writes. If all writes then
    fail under `OVERFLOW FAIL`, Redis sees no change and replicates nothing. To detect this, the
    class counts the source's `BITFIELD` calls. Create it before the source takes its snapshot.
    """

    def __init__(self, shards: Shards, target: Target, console: Console) -> None:
        self._shards = shards
        self._target = target
        self._console = console
        self._calls_before = sum(map(_calls_of, shards))
        self._is_announced = False

    def are_possible(self, sent_calls: int) -> bool:
        """Whether the source has executed `BITFIELD` calls that it has not replicated."""
        return sum(map(_calls_of, self._shards)) != self._calls_before + sent_calls

    def announce_once(self, sent_calls: int) -> None:
        """Warns that the switch may be slow, before the operator stops the writers for it."""
        if not self._is_announced and self.are_possible(sent_calls):
            self._is_announced = True
            self._console.say(
                "the source executes BITFIELD, and does not replicate all its effects. So the "
                "switch may have to compare the lengths of all strings: allow a minute for each "
                "million keys"
            )

    def differing_keys(self) -> Iterator[Key]:
        """Yields the string keys whose lengths differ between the source and the cluster."""
        done = 0
        for source in self._shards:
            for database in filter(source.has_database, range(DATABASES)):
                for names in scan(source, database):
                    done += len(names)
                    self._console.show_progress(f"comparing lengths: {counted(done, 'key')}")
                    yield from self._differing(source, database, names)

    def _differing(self, source: Source, database: int, names: list[bytes]) -> Iterator[Key]:
        commands = [[b"STRLEN", name] for name in names]
        here, there = (side.read(database, commands) for side in (self._target, source))
        for name, own, true in zip(names, here, there, strict=True):
            if isinstance(true, int) and true != own:
                yield database, name


def _calls_of(source: Source) -> int:
    counts = source.info(b"commandstats").get("cmdstat_bitfield", "")
    found = re.match(r"calls=(\d+)", counts)
    return int(found[1]) if found else 0


# ---------------------------------------------------------------------- reading both sides


def scan(side: _Side, database: int) -> Iterator[list[bytes]]:
    """Yields all key names in pages, excluding those that survive a flush of the cluster."""
    feeds = side.feed_streams() if isinstance(side, Target) and database == 0 else set()
    cursor = b"0"
    while True:
        ((cursor, names),) = _read(side, database, [[b"SCAN", cursor, b"COUNT", b"%d" % PAGE_KEYS]])
        if names := [name for name in names if name not in feeds and not is_lasting(name)]:
            yield names
        if cursor == b"0":
            return


def note_keys(target: Target, keys: KeySet, console: Console) -> None:
    """Adds all keys of the cluster to a set."""
    for database in range(DATABASES):
        for names in scan(target, database):
            for name in names:
                keys.add((database, name))
            console.show_progress("listing the cluster's keys")


def _read(side: _Side, database: int, commands: list[Words]) -> list[Any]:
    replies = side.read(database, commands)
    for arguments, reply in zip(commands, replies, strict=True):
        if isinstance(reply, Exception) and not str(reply).startswith(_ERRORS_OF_CHANGED_KEYS):
            side_name = "source" if isinstance(side, Source) else "cluster"
            raise ImportFailedError(f"the {side_name} refuses {arguments[0].decode()}: {reply}")
    return replies


def _run(side: _Side, database: int, readings: list[_Reading]) -> list[int]:
    """Reads the first two pages of all keys together, and later pages one key at a time."""
    sums = [0] * len(readings)

    def step(commands: dict[int, Words]) -> dict[int, Words]:
        following = {}
        replies = _read(side, database, list(commands.values())) if commands else []
        for number, reply in zip(commands, replies, strict=True):
            try:
                if not isinstance(reply, Exception):
                    following[number] = readings[number].send(reply)
            except StopIteration as end:
                sums[number] = end.value
        return following

    for number, arguments in step(step(dict(enumerate(map(next, readings))))).items():
        alone = {number: arguments}
        while alone:
            alone = step(alone)
    return sums


def _hash(*parts: object) -> int:
    return int.from_bytes(hashlib.blake2b(repr(parts).encode(), digest_size=16).digest())


def _reading(name: bytes, kind: bytes, fields_cutoff_ms: int | None) -> _Reading:
    if kind in {b"hash", b"set"}:
        return _scanned(name, kind, fields_cutoff_ms)
    if kind in {b"string", b"list", b"zset"}:
        return _ranges(name, kind)
    return _existence(name)


def _existence(name: bytes) -> _Reading:
    return int((yield [b"EXISTS", name]))


def _ranges(name: bytes, kind: bytes) -> _Reading:
    command = {b"string": b"GETRANGE", b"list": b"LRANGE", b"zset": b"ZRANGE"}[kind]
    options = [b"WITHSCORES"] * (kind == b"zset")
    first = PAGE_BYTES if kind == b"string" else PAGE_MEMBERS
    total = start = 0
    while True:
        count = 10 * first if start > first else first
        page = yield [command, name, b"%d" % start, b"%d" % (start + count - 1), *options]
        if options:  # compare scores as numbers, as formatting may differ; + 0 turns -0 into 0
            page = list(zip(page[::2], [float(score) + 0 for score in page[1::2]], strict=True))
        total += _hash(start, page)
        if len(page) < count:
            return total
        start += count


def _scanned(name: bytes, kind: bytes, cutoff_ms: int | None) -> _Reading:
    command, total, cursor = b"SSCAN" if kind == b"set" else b"HSCAN", 0, b"0"
    while True:
        count = PAGE_MEMBERS if cursor == b"0" else 10 * PAGE_MEMBERS
        cursor, page = yield [command, name, cursor, b"COUNT", b"%d" % count]
        if kind == b"set":
            total += sum(map(_hash, page))
        elif page:
            fields, deadlines = page[::2], [-1] * (len(page) // 2)
            if cutoff_ms is not None:
                deadlines = yield [b"HPEXPIRETIME", name, b"FIELDS", b"%d" % len(fields), *fields]
            for field, value, ms in zip(fields, page[1::2], deadlines, strict=True):
                total += _hash(field, value, ms) if ms == -1 or ms > (cutoff_ms or 0) else 0
        if cursor == b"0":
            return total


def _stream(name: bytes, *, has_counters: bool) -> _Reading:
    """Reads the parts of a stream that Redis replicates.

    This excludes consumers without pending entries. It also excludes delivery times and counts,
    because a consumer changes them by rereading its pending entries, and Redis does not replicate
    that. The counters of added and deleted entries exist only since Redis 7.
    """
    info = _as_dict((yield [b"XINFO", b"STREAM", name]))
    counters = [b"entries-added", b"max-deleted-entry-id"] if has_counters else []
    total = _hash(info[b"last-generated-id"], *(info[each] for each in counters))
    total += yield from _entries([b"XRANGE", name], [b"COUNT"], lambda entry: entry)
    for group in map(_as_dict, (yield [b"XINFO", b"GROUPS", name]) if info[b"groups"] else []):
        total += _hash(group[b"name"], group[b"last-delivered-id"], group[b"pending"])
        if group[b"pending"]:
            pending = yield from _entries([b"XPENDING", name, group[b"name"]], [], lambda e: e[:2])
            total += _hash(group[b"name"], pending)
    return total


def _entries(command: Words, before_count: Words, compared: Callable[[Any], object]) -> _Reading:
    """Reads all pages of a range of ids."""
    total, start, count = 0, b"-", PAGE_MEMBERS
    while True:
        page = yield [*command, start, b"+", *before_count, b"%d" % count]
        total += sum(_hash(compared(entry)) for entry in page)
        if len(page) < count:
            return total
        # Compute the next id, because Redis supports the exclusive form `(id` only since 6.2.
        time_ms, sequence = map(int, page[-1][0].split(b"-"))
        following = (time_ms << 64 | sequence) + 1
        if following == 2**128:
            return total
        start, count = b"%d-%d" % divmod(following, 2**64), 10 * PAGE_MEMBERS


def _as_dict(flat: list[Any]) -> dict[bytes, Any]:
    return dict(zip(flat[::2], flat[1::2], strict=True))
