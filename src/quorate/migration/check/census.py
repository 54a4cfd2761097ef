"""Finds a source's unsupported keys, and estimates the size of the others in Quorate.

Every key's name, type and memory usage is examined. Only a large key can contain an oversized
member, so large collections are read completely, and small keys are sampled.

For the estimate, a database's keys are grouped by type and by the power of two of their usage. The
first keys of each group are loaded into a scratch state machine, and the group is scaled by their
ratio. `SCAN` returns keys in hash order, so the first keys are a random sample.

The same members can have two representations, depending on a key's history. The estimate counts the
larger one, so that it still holds after applications have rewritten the data.

`pytest -m soak tests/migration/test_check.py -k estimate` compares the estimate with real imports.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

from quorate.kv.data.keyspace import DATABASES, LARGEST_VALUE_BYTES
from quorate.kv.data.packing import KEY_BYTES
from quorate.kv.data.types.streams.groups import MAX_NAME_BYTES
from quorate.migration.check.nodes import Longest
from quorate.migration.check.reading import (
    LARGE_BYTES,
    LENGTH_COMMANDS,
    KeyGoneError,
    KeyReader,
    ScannedKey,
    UnreadableError,
)
from quorate.migration.check.report import CheckReport, in_mib
from quorate.migration.check.scratch import Scratch
from quorate.migration.commands import has_command
from quorate.migration.reports import Console, ImportFailedError, counted, named
from quorate.migration.source import Source
from quorate.migration.target import Sizes
from quorate.rdb.values import PART_BYTES, EntryItem
from quorate.transfer.records import (
    HashRecord,
    KeyRecord,
    SourceError,
    StreamRecord,
    UnsupportedRecord,
)
from quorate.transfer.translation import (
    NO_STREAMS,
    STRING_PIECE_BYTES,
    Key,
    longest_member,
    size_of,
    why_unsupported,
)
from quorate.wire.resp_limits import LARGEST_REQUEST_BYTES, MIB, RequestLimits

SAMPLE_KEYS = 300
SAMPLE_BYTES = 2 * MIB
"""A group's sample ends at either limit. The second also limits a scratch machine's data."""
_COLLECTION_FACTOR = 3
"""The typical growth of an unpacked collection, for sources whose values are unreadable."""
_LIST_COMPRESSION = 88
"""`list-compress-depth` can shrink an element by up to this factor."""
_ALWAYS_ACCEPTED_BYTES = 5 * MIB
"""Every recommended node accepts a value of this length, and can return it from a write."""
_LONGEST_KEY_BYTES = RequestLimits().max_bulk_bytes


class ClusterLimits(NamedTuple):
    """What the cluster accepts. The defaults describe nodes with the highest possible options."""

    level: int
    value_bytes: int = LARGEST_VALUE_BYTES
    sizes: Sizes | None = None


class _Size(NamedTuple):
    """A key's size in Quorate."""

    total: int
    growth: int = 0
    """The part of `total` that only later writes add."""


@dataclass
class _Group:
    """Keys of one type and a similar size. `usage` is in the source, and `size` in Quorate."""

    usage: int = 0
    guessed_size: int = 0
    sampled_keys: int = 0
    sampled_usage: int = 0
    sampled_size: int = 0
    sampled_growth: int = 0

    @property
    def needs_samples(self) -> bool:
        return self.sampled_keys < SAMPLE_KEYS and self.sampled_usage < SAMPLE_BYTES

    @property
    def size(self) -> int:
        if not self.sampled_usage:
            return self.guessed_size
        return self.usage * self.sampled_size // self.sampled_usage

    @property
    def growth(self) -> int:
        return self.usage * self.sampled_growth // max(1, self.sampled_usage)

    def add(self, key: ScannedKey, size: _Size | None) -> None:
        grows = key.kind not in {"string", "stream"}
        self.guessed_size += KEY_BYTES + key.usage * (_COLLECTION_FACTOR if grows else 1)
        self.usage += key.usage
        if size is not None:
            self.sampled_keys += 1
            self.sampled_usage += key.usage
            self.sampled_size += size.total
            self.sampled_growth += size.growth


@dataclass
class _Lengths:
    """The longest items that have been seen in one key."""

    value: int = 0
    item: int = 0
    """The values that must be written together: a field with its value, or a stream entry."""

    def add(self, record: KeyRecord) -> None:
        self.value = max(self.value, len(longest_member(record)))
        items = []
        if isinstance(record, HashRecord):
            items = [len(field) + len(value) for field, value in record.fields]
        elif isinstance(record, StreamRecord):
            items = [size_of(item.fields) for item in record.items if isinstance(item, EntryItem)]
        self.item = max(self.item, self.value, *items)


class _Tally:
    """Counts keys by a reason, and remembers one example for each."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()
        self._examples: dict[str, Key] = {}

    def add(self, key: Key, reason: str) -> None:
        self._counts[reason] += 1
        self._examples.setdefault(reason, key)

    def described(self) -> list[tuple[str, str]]:
        """Returns a phrase for the keys of each reason, and the reason."""
        return [
            (named(self._examples[why]) + f" and {counted(count - 1, 'other')}" * (count > 1), why)
            for why, count in self._counts.items()
        ]


class _UnsupportedError(Exception):
    """The cluster cannot store a key. The message is the same for all keys with this cause."""


class Census:
    """The results for the keys of all servers added so far. The attributes are read-only."""

    def __init__(self, limits: ClusterLimits, console: Console, *, skips_unsupported: bool) -> None:
        self._skips_unsupported = skips_unsupported
        self._limits = limits
        self._console = console
        self._has_streams = has_command("xadd", limits.level)
        self._kinds: Counter[str] = Counter()
        self._unsupported, self._unexamined, self._undecodable = _Tally(), _Tally(), _Tally()
        self._long_strings = _Tally()
        self.gaps: set[str] = set()
        """What could not be scanned. If there is anything, `size` is too low."""
        self.size = self.usage = 0
        """The size of the supported keys in Quorate, and in the source."""
        self.growth = 0
        """The part of `size` that only later writes add."""
        self.longest = Longest()
        self.why_rough = ""
        """Why values could not be sampled, if so."""

    def add(self, source: Source, *, libraries: list[bytes]) -> None:
        self.longest.value = max([self.longest.value, *map(len, libraries)])
        try:
            for name in source.info(b"keyspace"):
                if (number := name.removeprefix("db")).isdigit():
                    self._add_database(KeyReader(source, int(number)))
        except ImportFailedError as error:
            self.gaps.add(f"the keys: {error}")

    def write_to(self, report: CheckReport) -> None:
        lines = report.problems + report.gaps
        for keys, reason in self._unsupported.described():
            report.unsupported(keys, reason)
        for keys, reason in self._long_strings.described():
            report.problem(f"{keys} can be imported, but not written again with SET: {reason}")
        for keys, reason in self._undecodable.described():
            report.problem(f"the format of {keys} stops the import: {reason}")
        for keys, reason in self._unexamined.described():
            report.gap(f"oversized values in {keys}: {reason}")
        for gap in sorted(self.gaps):
            report.gap(gap)
        if lines == report.problems + report.gaps and not self._unsupported.described():
            kinds = ", ".join(f"{kind} {count:,}" for kind, count in self._kinds.most_common())
            report.ok(f"all keys have supported types and sizes ({kinds or 'there are none'})")

    def _add_database(self, reader: KeyReader) -> None:
        groups: defaultdict[tuple[str, int, bool], _Group] = defaultdict(_Group)
        for page in reader.pages():
            for key in page:
                self._kinds[key.kind] += 1
                group = groups[key.kind, key.usage.bit_length(), key.may_expire_fields]
                self._add_key(reader, key, group)
            self._show_progress()
        self.gaps |= reader.gaps
        self.size += sum(group.size for group in groups.values())
        self.growth += sum(group.growth for group in groups.values())
        self.usage += sum(group.usage for group in groups.values())

    def _add_key(self, reader: KeyReader, key: ScannedKey, group: _Group) -> None:
        where, lengths = (reader.database, key.name), _Lengths()
        try:
            self._check_name_and_type(reader.database, key)
            size = self._measure(reader, key, lengths, is_sampled=group.needs_samples)
            self._check_lengths(where, key.kind, lengths)
        except _UnsupportedError as error:
            self._unsupported.add(where, str(error))
        else:
            group.add(key, size)

    def _measure(
        self, reader: KeyReader, key: ScannedKey, lengths: _Lengths, *, is_sampled: bool
    ) -> _Size | None:
        """Reads a key if it is large or sampled, and fills in `lengths`."""
        where, limit = (reader.database, key.name), self._limits.value_bytes
        content_bytes = key.usage * (_LIST_COMPRESSION if key.kind == "list" else 1)
        is_large = key.usage >= LARGE_BYTES or content_bytes >= min(_ALWAYS_ACCEPTED_BYTES, limit)
        try:
            if key.kind == "stream":
                self._check_reader_names(reader, key)
            if is_large and key.kind == "string":
                lengths.value = lengths.item = reader.length(key)
                return _Size(KEY_BYTES + len(key.name) + lengths.value)
            if is_large:
                size = self._load(key, reader.parts(key), lengths)
                # The parts of a stream leave out its consumer groups.
                return _Size(max(size.total, key.usage)) if key.kind == "stream" else size
            if key.usage and is_sampled:
                return self._load(key, reader.whole(key), lengths)
        except SourceError as error:
            self._undecodable.add(where, str(error))
        except UnreadableError as error:
            self.why_rough = str(error)
            usage = reader.exact_usage(key) if LARGE_BYTES <= key.usage <= limit else key.usage
            if usage > limit:
                self._unexamined.add(where, str(error))
            lengths.value = lengths.item = min(usage, limit)
        except KeyGoneError:
            pass  # it still counts, because the scan also misses new keys
        return None

    def _load(self, key: ScannedKey, records: Iterable[KeyRecord], lengths: _Lengths) -> _Size:
        """Checks and sizes all members. A large key goes through a series of scratch machines."""
        scratch, earlier, last = Scratch(self._limits.level), 0, None
        for last in records:
            self._check(last)
            lengths.add(last)
            if scratch.size >= SAMPLE_BYTES:
                scratch, earlier = Scratch(self._limits.level), earlier + scratch.size
            scratch.add(last)
            self._show_progress()
        imported = scratch.size
        if last is not None:
            scratch.rewrite(last, may_expire_fields=key.may_expire_fields)
        growth = max(0, scratch.size - imported)
        return _Size(earlier + imported + growth, 0 if earlier else growth)

    def _check_name_and_type(self, database: int, key: ScannedKey) -> None:
        if database >= DATABASES or key.kind not in LENGTH_COMMANDS:
            self._check(UnsupportedRecord(database=database, key=key.name, type_name=key.kind))
        if key.kind == "stream" and not self._has_streams:
            raise _UnsupportedError(NO_STREAMS)
        if len(key.name) > _LONGEST_KEY_BYTES:
            raise _UnsupportedError(f"--max-key-bytes is limited to {in_mib(_LONGEST_KEY_BYTES)}")

    def _check(self, record: KeyRecord) -> None:
        if reason := why_unsupported(record, has_streams=self._has_streams):
            raise _UnsupportedError(reason)

    def _check_reader_names(self, reader: KeyReader, key: ScannedKey) -> None:
        if any(len(name) > MAX_NAME_BYTES for name in reader.reader_names(key)):
            raise _UnsupportedError(f"a group or consumer name exceeds {MAX_NAME_BYTES:,} bytes")

    def _check_lengths(self, key: Key, kind: str, lengths: _Lengths) -> None:
        """Compares a key with the limits, and adds it to `longest` unless the import omits it."""
        name, longest = key[1], self.longest
        request = len(name) + lengths.item + PART_BYTES  # the import sends other members with it
        value = lengths.item if kind == "stream" else lengths.value
        if value > LARGEST_VALUE_BYTES or request > LARGEST_REQUEST_BYTES:
            what = "a string" if kind == "string" else "a member or entry"
            raise _UnsupportedError(f"{what} is limited to {in_mib(LARGEST_VALUE_BYTES)}")
        sizes, limit = self._limits.sizes, self._limits.value_bytes
        if sizes is not None and sizes.refusal(name, b""):
            self._reject(key, "the name is too long; see --max-key-bytes of `quorate serve`")
        elif lengths.value > limit:
            reason = f"a value exceeds {limit:,} bytes; see --max-value-bytes of `quorate serve`"
            if kind == "string" and limit >= STRING_PIECE_BYTES:
                self._long_strings.add(key, reason)
            else:
                self._reject(key, reason)
        longest.name = max(longest.name, name, key=len)
        longest.value = max(longest.value, lengths.value)
        longest.request = max(longest.request, request)
        if kind not in {"string", "hash"}:
            longest.popped = max(longest.popped, lengths.item)

    def _reject(self, key: Key, reason: str) -> None:
        """Reports a key that other options would allow, so the recommendation still covers it."""
        if self._skips_unsupported:
            raise _UnsupportedError(reason)
        self._unsupported.add(key, reason)

    def _show_progress(self) -> None:
        self._console.show_progress(f"checking: {counted(self._kinds.total(), 'key')}")
