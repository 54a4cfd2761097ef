"""Finds a source's unsupported keys, and estimates the size of the others in Quorate.

Every key's name, type and memory usage is examined. Only a large key can contain an oversized
member, so large collections are read completely, and small keys are sampled.

For the estimate, a database's keys are grouped by type and by the power of two of their usage. The
first keys of each group are loaded into a scratch state machine, and the group is scaled by their
ratio. `SCAN` returns keys in hash order, so the first keys are a random sample.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass
from typing import NamedTuple

from quorate.kv.data.keyspace import DATABASES, LARGEST_VALUE_BYTES
from quorate.kv.data.packing import KEY_BYTES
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
from quorate.node.limits import NodeLimits
from quorate.transfer.records import KeyRecord, SourceError, UnsupportedRecord
from quorate.transfer.translation import (
    NO_STREAMS,
    STRING_PIECE_BYTES,
    Key,
    commands_for,
    longest_member,
    size_of,
    why_unsupported,
)
from quorate.wire.resp_limits import MIB

SAMPLE_KEYS = 300
SAMPLE_BYTES = 2 * MIB
"""A group's sample ends at either limit. The second also limits the sample of a large key."""
_SMALL_COLLECTION_BYTES = 16 * 1024
_LARGE_COLLECTION_FACTOR = 3
"""The typical growth of a large collection in Quorate, for sources whose values are unreadable."""
_DEFAULT_LIMITS = NodeLimits()


class ClusterLimits(NamedTuple):
    """What the cluster accepts. The defaults describe a new cluster with plenty of memory."""

    level: int
    value_bytes: int = _DEFAULT_LIMITS.max_large_value_bytes
    sizes: Sizes | None = None

    def allows_name(self, name: bytes) -> bool:
        if self.sizes is None:
            return len(name) <= _DEFAULT_LIMITS.max_key_bytes
        return self.sizes.refusal(name, b"") is None


@dataclass
class _Group:
    """Keys of one type and a similar size. `usage` is in the source, and `size` in Quorate."""

    usage: int = 0
    guessed_size: int = 0
    sampled_keys: int = 0
    sampled_usage: int = 0
    sampled_size: int = 0

    @property
    def needs_samples(self) -> bool:
        return self.sampled_keys < SAMPLE_KEYS and self.sampled_usage < SAMPLE_BYTES

    @property
    def size(self) -> int:
        if not self.sampled_usage:
            return self.guessed_size
        return self.usage * self.sampled_size // self.sampled_usage

    def add(self, key: ScannedKey, size: int | None) -> None:
        grows = key.kind not in {"string", "stream"} and key.usage > _SMALL_COLLECTION_BYTES
        self.guessed_size += KEY_BYTES + key.usage * (_LARGE_COLLECTION_FACTOR if grows else 1)
        self.usage += key.usage
        if size is not None:
            self.sampled_keys += 1
            self.sampled_usage += key.usage
            self.sampled_size += size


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

    def __init__(self, limits: ClusterLimits, console: Console) -> None:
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
        self.longest_value = 0
        """The longest string or member that a client can write with one command."""
        self.why_rough = ""
        """Why values could not be sampled, if so."""

    def add(self, source: Source) -> None:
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
        for keys, reason in self._undecodable.described():
            report.problem(f"the format of {keys} stops the import: {reason}")
        for keys, reason in self._unexamined.described():
            report.gap(f"oversized values in {keys}: {reason}")
        for gap in sorted(self.gaps):
            report.gap(gap)
        if lines == report.problems + report.gaps and not self._unsupported.described():
            kinds = ", ".join(f"{kind} {count:,}" for kind, count in self._kinds.most_common())
            report.ok(f"all keys have supported types and sizes ({kinds or 'there are none'})")
        for keys, reason in self._long_strings.described():
            report.note(f"{keys} can be imported, but not written again with SET: {reason}")

    def _add_database(self, reader: KeyReader) -> None:
        groups: defaultdict[tuple[str, int], _Group] = defaultdict(_Group)
        for page in reader.pages():
            for key in page:
                self._kinds[key.kind] += 1
                self._add_key(reader, key, groups[key.kind, key.usage.bit_length()])
            self._show_progress()
        self.gaps |= reader.gaps
        self.size += sum(group.size for group in groups.values())
        self.usage += sum(group.usage for group in groups.values())

    def _add_key(self, reader: KeyReader, key: ScannedKey, group: _Group) -> None:
        where, size = (reader.database, key.name), None
        try:
            self._check_name_and_type(reader.database, key)
            if key.usage >= min(LARGE_BYTES, self._limits.value_bytes):
                measure = self._long_string if key.kind == "string" else self._large_collection
                size = measure(reader, key)
            elif key.usage and group.needs_samples:
                size = self._small_key(reader, key)
        except _UnsupportedError as error:
            self._unsupported.add(where, str(error))
            return
        except SourceError as error:
            self._undecodable.add(where, str(error))
        except UnreadableError as error:
            self.why_rough = str(error)
            if key.usage > self._limits.value_bytes:
                self._unexamined.add(where, str(error))
            self.longest_value = max(self.longest_value, min(key.usage, self._limits.value_bytes))
        except KeyGoneError:
            pass  # it still counts, because the scan also misses new keys
        group.add(key, size)

    def _check_name_and_type(self, database: int, key: ScannedKey) -> None:
        if database >= DATABASES or key.kind not in LENGTH_COMMANDS:
            self._check(UnsupportedRecord(database=database, key=key.name, type_name=key.kind))
        if key.kind == "stream" and not self._has_streams:
            raise _UnsupportedError(NO_STREAMS)
        if not self._limits.allows_name(key.name):
            raise _UnsupportedError("the name is too long; see --max-key-bytes of `quorate serve`")

    def _check(self, record: KeyRecord) -> None:
        if reason := why_unsupported(record, has_streams=self._has_streams):
            raise _UnsupportedError(reason)
        self._check_length(len(longest_member(record)))

    def _check_length(self, length: int) -> None:
        if length > self._limits.value_bytes:
            raise _UnsupportedError(self._too_long)
        self.longest_value = max(self.longest_value, length)

    @property
    def _too_long(self) -> str:
        limit = self._limits.value_bytes
        return f"a value exceeds {limit:,} bytes; see --max-value-bytes of `quorate serve`"

    def _small_key(self, reader: KeyReader, key: ScannedKey) -> int:
        records, scratch = reader.whole(key), Scratch(self._limits.level)
        for record in records:
            self._check(record)
            scratch.add(record)
        return scratch.size

    def _long_string(self, reader: KeyReader, key: ScannedKey) -> int:
        length = reader.length(key)
        if length > LARGEST_VALUE_BYTES:
            raise _UnsupportedError(f"a string is limited to {in_mib(LARGEST_VALUE_BYTES)}")
        if length > self._limits.value_bytes >= STRING_PIECE_BYTES:
            self._long_strings.add((reader.database, key.name), self._too_long)
        else:
            self._check_length(length)
        return KEY_BYTES + len(key.name) + length

    def _large_collection(self, reader: KeyReader, key: ScannedKey) -> int:
        """Checks all members. The size is their length plus the overhead seen in the first ones."""
        scratch = Scratch(self._limits.level)
        words = length = 0
        overhead_per_word = 0.0
        for record in reader.parts(key):
            self._check(record)
            for command in commands_for(record, may_exist=False):
                words += len(command) - 2
                length += size_of(command[2:])
            if words and scratch.size < SAMPLE_BYTES:
                scratch.add(record)
                overhead_per_word = (scratch.size - length) / words
            self._show_progress()
        size = length + round(overhead_per_word * words)
        return max(size, key.usage) if key.kind == "stream" else size  # for its consumer groups

    def _show_progress(self) -> None:
        self._console.show_progress(f"checking: {counted(self._kinds.total(), 'key')}")
