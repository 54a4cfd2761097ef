"""Stream consumer groups: a group's read position, its consumers and its pending entries.

A group is stored in its stream's sorted rows (`rows`). Groups and consumers are numbered, and other
rows refer to them by number instead of by name. The row keys and their values are:

    g name                  the group's number, position and counts
    h group n name          a consumer's number
    h group c consumer      a consumer's times, count and name
    h group p id            a page of the pending list: id, consumer, time, deliveries
    h group o consumer id   a page of the ids that are pending for one consumer

A *page* is a row that holds up to `_PAGE_RECORDS` fixed-length records, sorted by their leading id.
The page's key is a prefix followed by an upper bound on these ids. The page for a given id is
therefore the first row at or after that id.

Times come from `Clock`, so correcting the cluster's Unix time does not change idle times.
"""

from collections.abc import Callable, Iterator, Sequence
from struct import Struct
from typing import Final

from quorate.kv.data.types.streams.blocks import count_below
from quorate.kv.data.types.streams.rows import ROW_STEPS, SortedRows
from quorate.kv.parts import string_parts
from quorate.protocol.stream_ids import ID_BYTES, MAX_ID, MIN_ID
from quorate.slices import in_parts, pause_point

_PAGE_RECORDS: Final = 64
"""The maximum number of records in a page. Fixed by level 7, since it affects computed memory."""


MAX_NAME_BYTES: Final = 4096
"""The longest name of a group or a consumer."""
UNKNOWN_COUNT: Final = -1
"""The `entries_read` of a group if it cannot be computed."""
NEVER_ACTIVE: Final = -1

GROUP_PREFIX: Final = b"g"
NUMBER_BYTES: Final = 8
_GROUP: Final = Struct(">8s16sqQQQ")
_CONSUMER: Final = Struct(">qqQ")
_TIMES_BYTES: Final = 16
_CONSUMER_BYTES: Final = 24
_DELIVERY: Final = Struct(">qQ")
_OWNER_END: Final = ID_BYTES + NUMBER_BYTES
_PENDING_BYTES: Final = _OWNER_END + 16
_FILTER_STEPS: Final = 2 * _PAGE_RECORDS
_IDS_PER_PAUSE: Final = 64

_pack_group: Final = _GROUP.pack
_unpack_group: Final = _GROUP.unpack
_pack_delivery: Final = _DELIVERY.pack
_pack_times: Final = Struct(">qq").pack
_pack_number: Final = Struct(">q").pack
_unpack_number: Final = Struct(">q").unpack_from

PENDING_ENTRY_BYTES: Final = 64
"""The approximate computed memory of a pending entry, in both pending lists together."""


class GroupConsumer:
    """A copy of a consumer's state at the time it was read."""

    __slots__ = ("active_ms", "name", "number", "pending_count", "seen_ms")

    def __init__(self, number: bytes, row: bytes) -> None:
        seen_ms, active_ms, pending_count = _CONSUMER.unpack_from(row)
        self.number = number
        self.name = row[_CONSUMER_BYTES:]
        self.seen_ms: int = seen_ms
        """When the consumer last tried to read or claim."""
        self.active_ms: int = active_ms
        """When the consumer last received an entry, or `NEVER_ACTIVE`."""
        self.pending_count: int = pending_count


class PendingEntry:
    """A delivered but unacknowledged entry. It may since have been removed from the stream."""

    __slots__ = ("delivered_ms", "deliveries", "entry_id", "owner")

    def __init__(self, entry_id: bytes, owner: bytes, delivered_ms: int, deliveries: int) -> None:
        self.entry_id = entry_id
        self.owner = owner
        """The number of its consumer."""
        self.delivered_ms = delivered_ms
        """The time of the last delivery."""
        self.deliveries = deliveries

    def idle_ms(self, now_ms: int) -> int:
        return max(0, now_ms - self.delivered_ms)


def _pending_entry(record: bytes) -> PendingEntry:
    delivered_ms, deliveries = _DELIVERY.unpack_from(record, _OWNER_END)
    return PendingEntry(record[:ID_BYTES], record[ID_BYTES:_OWNER_END], delivered_ms, deliveries)


def new_group_row(number: int, last_id: bytes, entries_read: int) -> bytes:
    return _pack_group(number.to_bytes(NUMBER_BYTES), last_id, entries_read, 0, 0, 0)


class Group:
    """A view of a group that writes changes straight to the rows.

    Use only one view of a group at a time. The attributes are read-only.
    """

    __slots__ = (
        "_key",
        "_last_number",
        "_number",
        "_pending",
        "_prefix",
        "_rows",
        "consumer_count",
        "entries_read",
        "last_id",
        "pending_count",
    )

    def __init__(self, rows: SortedRows, key: bytes, row: bytes) -> None:
        number, last_id, entries_read, consumers, pending, last_number = _unpack_group(row)
        self._key = key
        self.last_id: bytes = last_id
        """Entries after this id are new to the group."""
        self.entries_read: int = entries_read
        """The number of entries ever added to the stream up to `last_id`, or `UNKNOWN_COUNT`."""
        self.consumer_count: int = consumers
        self.pending_count: int = pending
        self._last_number: int = last_number
        self._number: bytes = number
        self._rows = rows
        self._prefix: bytes = b"h" + self._number
        self._pending = _Pages(rows, self._prefix + b"p", _PENDING_BYTES)

    @property
    def name(self) -> bytes:
        return self._key[len(GROUP_PREFIX) :]

    def _save(self) -> None:
        row = _pack_group(
            self._number,
            self.last_id,
            self.entries_read,
            self.consumer_count,
            self.pending_count,
            self._last_number,
        )
        self._rows.set(self._key, row)

    def move_to(self, last_id: bytes, entries_read: int) -> None:
        self.last_id, self.entries_read = last_id, entries_read
        self._save()

    def row_keys(self, spend: Callable[[int], None]) -> list[bytes]:
        """Returns the keys of all the group's rows, and charges the work of removing them."""
        return [self._key, *self._keys_with(self._prefix, spend)]

    def _keys_with(self, prefix: bytes, spend: Callable[[int], None]) -> list[bytes]:
        keys: list[bytes] = []
        for key, _ in self._rows.rows_with(prefix):
            spend(2 * ROW_STEPS)
            keys.append(key)
        return keys

    # ------------------------------------------------------------------ consumers

    def consumer_number(self, name: bytes) -> bytes:
        """Returns the number of a consumer; an empty string if there is no such consumer."""
        return self._rows.get(self._prefix + b"n" + name)

    def consumer(self, name: bytes) -> GroupConsumer | None:
        number = self.consumer_number(name)
        return self.consumer_with(number) if number else None

    def consumer_with(self, number: bytes) -> GroupConsumer:
        """Returns the existing consumer with this number."""
        return GroupConsumer(number, self._rows.get(self._prefix + b"c" + number))

    def consumers(self) -> Iterator[GroupConsumer]:
        """Yields the consumers in the order of their names."""
        for _, number in self._rows.rows_with(self._prefix + b"n"):
            yield self.consumer_with(number)

    def add_consumer(self, name: bytes, seen_ms: int) -> GroupConsumer:
        """Adds a consumer that does not exist."""
        self._last_number += 1
        self.consumer_count += 1
        number = self._last_number.to_bytes(NUMBER_BYTES)
        row = _CONSUMER.pack(seen_ms, NEVER_ACTIVE, 0) + name
        self._rows.set(self._prefix + b"n" + name, number)
        self._rows.set(self._prefix + b"c" + number, row)
        self._save()
        return GroupConsumer(number, row)

    def set_times(self, number: bytes, *, seen_ms: int, active_ms: int | None) -> None:
        """Sets the times of a consumer. None leaves its `active_ms` as it is."""
        key = self._prefix + b"c" + number
        row = self._rows.get(key)
        times = _pack_number(seen_ms) if active_ms is None else _pack_times(seen_ms, active_ms)
        if not row.startswith(times):
            self._rows.set(key, times + row[len(times) :])

    def _count_pending(self, number: bytes, added: int, times: bytes = b"") -> None:
        """Changes the count of a consumer, and its times if they are given."""
        key = self._prefix + b"c" + number
        row = self._rows.get(key)
        count: int = _unpack_number(row, _TIMES_BYTES)[0]
        head = (times or row[:_TIMES_BYTES]) + _pack_number(count + added)
        self._rows.set(key, head + row[_CONSUMER_BYTES:])
        self.pending_count += added

    def _ids_of(self, number: bytes) -> _Pages:
        return _Pages(self._rows, self._prefix + b"o" + number, ID_BYTES)

    def plan_removal(
        self, consumer: GroupConsumer, spend: Callable[[int], None]
    ) -> tuple[list[bytes], list[bytes]]:
        """Charges for `remove_consumer`. Returns the keys of the pages to remove and to change."""
        shared: list[bytes] = []
        for entry_id in self._ids_of(consumer.number).records_from(MIN_ID):
            if not shared or not self._pending.covers(shared[-1], entry_id):
                spend(3 * ROW_STEPS + 2 * _FILTER_STEPS)
                shared.append(self._pending.key_of(entry_id))
        return self._keys_with(self._prefix + b"o" + consumer.number, spend), shared

    def remove_consumer(
        self, consumer: GroupConsumer, plan: tuple[list[bytes], list[bytes]]
    ) -> None:
        """Removes a consumer and its pending entries. It may pause."""
        own, shared = plan
        for key in own:
            self._rows.set(key, b"")
            pause_point()
        for key in shared:
            self._pending.remove_owned(key, consumer.number)
            pause_point()
        self._rows.set(self._prefix + b"n" + consumer.name, b"")
        self._rows.set(self._prefix + b"c" + consumer.number, b"")
        self.consumer_count -= 1
        self.pending_count -= consumer.pending_count
        self._save()

    # ------------------------------------------------------------------ pending entries

    def is_pending(self, entry_id: bytes) -> bool:
        return len(self._pending.get(entry_id)) > 0

    def pending_entry(self, entry_id: bytes) -> PendingEntry | None:
        record = self._pending.get(entry_id)
        return _pending_entry(record) if record else None

    def last_pending_id(self) -> bytes:
        """Returns the greatest pending id; an empty string, which is less than any id, if none."""
        return self._pending.last()[:ID_BYTES]

    def pending_from(
        self, start: bytes, consumer: GroupConsumer | None = None
    ) -> Iterator[PendingEntry]:
        """Yields the pending entries from an id on; all, or those of one consumer."""
        if consumer is None:
            for record in self._pending.records_from(start):
                yield _pending_entry(record)
        else:
            for entry_id in self._ids_of(consumer.number).records_from(start):
                yield _pending_entry(self._pending.get(entry_id))

    def assign(self, entries: Sequence[PendingEntry]) -> None:
        """Makes entries pending as given, whether or not they were pending. It may pause."""
        for part in in_parts(entries, _IDS_PER_PAUSE):
            for entry in part:
                self._assign(entry)
        self._save()

    def _assign(self, entry: PendingEntry) -> None:
        entry_id, owner = entry.entry_id, entry.owner
        record = entry_id + owner + _pack_delivery(entry.delivered_ms, entry.deliveries)
        old_owner = self._pending.put(record)[ID_BYTES:_OWNER_END]
        if old_owner != owner:
            if old_owner:
                self._release(entry_id, old_owner)
            self._ids_of(owner).put(entry_id)
            self._count_pending(owner, 1)

    def _release(self, entry_id: bytes, owner: bytes) -> None:
        self._ids_of(owner).pop(entry_id)
        self._count_pending(owner, -1)

    def deliver(self, ids: list[bytes], entries_read: int, owner: bytes, now_ms: int) -> None:
        """Advances the group past new entries, and marks them pending with one delivery.

        Sets the consumer's seen and active times to `now_ms`. The ids must be ascending. This is
        much faster if they are greater than `last_pending_id`. May pause.
        """
        self.last_id, self.entries_read = ids[-1], entries_read
        if ids[0] <= self.last_pending_id():
            for part in in_parts(ids):
                self.assign([PendingEntry(entry_id, owner, now_ms, 1) for entry_id in part])
            self.set_times(owner, seen_ms=now_ms, active_ms=now_ms)
            return
        rest: bytes = owner + _pack_delivery(now_ms, 1)
        own_ids = self._ids_of(owner)
        for part in string_parts(ids):
            self._pending.append(rest.join(part) + rest)
            own_ids.append(b"".join(part))
        self._count_pending(owner, len(ids), _pack_times(now_ms, now_ms))
        self._save()

    def acknowledge(self, ids: list[bytes]) -> int:
        """Removes entries from the pending lists. Returns how many were pending. It may pause."""
        before = self.pending_count
        for done, entry_id in enumerate(ids):
            if done and done % _IDS_PER_PAUSE == 0:
                pause_point()
            if record := self._pending.pop(entry_id):
                self._release(entry_id, record[ID_BYTES:_OWNER_END])
        self._save()
        return before - self.pending_count


class _Pages:
    """A view of the pages with a common key prefix. Each record is `width` bytes long."""

    __slots__ = ("_prefix", "_rows", "_width")

    def __init__(self, rows: SortedRows, prefix: bytes, width: int) -> None:
        self._rows = rows
        self._prefix = prefix
        self._width = width

    def _locate(self, entry_id: bytes) -> tuple[bytes, bytes, int]:
        """Returns the key and the page for an id, and the offset at which the id belongs in it."""
        key, page = self._rows.first_from(self._prefix + entry_id, self._prefix)
        if not page:
            return self._prefix + MAX_ID, b"", 0
        width = self._width
        return key, page, width * count_below(page, entry_id, 0, width, len(page) // width)

    def get(self, entry_id: bytes) -> bytes:
        """Returns a record; an empty string if there is none."""
        _, page, offset = self._locate(entry_id)
        record = page[offset : offset + self._width]
        return record if record.startswith(entry_id) else b""

    def last(self) -> bytes:
        """Returns the record with the greatest id; an empty string if there is none."""
        last_key = self._prefix + MAX_ID
        page = self._rows.get(last_key) or self._rows.last_before(last_key, self._prefix)[1]
        return page[-self._width :]

    def records_from(self, entry_id: bytes) -> Iterator[bytes]:
        """Yields the records from an id on. They must not change meanwhile."""
        key, page, offset = self._locate(entry_id)
        width = self._width
        while page:
            while offset < len(page):
                yield page[offset : offset + width]
                offset += width
            key, page = self._rows.first_after(key, self._prefix)
            offset = 0

    def key_of(self, entry_id: bytes) -> bytes:
        """Returns the key of the page with an existing record."""
        return self._locate(entry_id)[0]

    def covers(self, key: bytes, entry_id: bytes) -> bool:
        """Whether an id is in the page with this key, or in an earlier one."""
        return self._prefix + entry_id <= key

    # ------------------------------------------------------------------ changes

    def put(self, record: bytes) -> bytes:
        """Adds or replaces a record. Returns the old one, or an empty string."""
        entry_id = record[:ID_BYTES]
        key, page, offset = self._locate(entry_id)
        old = page[offset : offset + self._width]
        if not old.startswith(entry_id):
            old = b""
        new = b"".join((page[:offset], record, page[offset + len(old) :]))
        is_appended = offset == len(page) and key.endswith(MAX_ID)
        self._store(key, new, _PAGE_RECORDS if is_appended else _PAGE_RECORDS // 2)
        return old

    def append(self, records: bytes) -> None:
        """Adds records whose ids are greater than all others."""
        key, page = self._rows.first_from(self._prefix + records[:ID_BYTES], self._prefix)
        last_key = self._prefix + MAX_ID
        if page and key != last_key:  # the later pages have gone, so this one becomes the last
            self._rows.set(key, b"")
        self._store(last_key, page + records, _PAGE_RECORDS)

    def _store(self, key: bytes, page: bytes, split_records: int) -> None:
        """Stores a page. While it is too long, its first `split_records` become a new page."""
        width, start = self._width, 0
        while len(page) - start > _PAGE_RECORDS * width:
            stop = start + split_records * width
            last_id = page[stop - width : stop - width + ID_BYTES]
            self._rows.set(self._prefix + last_id, page[start:stop])
            start = stop
        self._rows.set(key, page[start:] if start else page)

    def pop(self, entry_id: bytes) -> bytes:
        """Removes a record and returns it; an empty string if there is none."""
        key, page, offset = self._locate(entry_id)
        record = page[offset : offset + self._width]
        if not record.startswith(entry_id):
            return b""
        self._rows.set(key, page[:offset] + page[offset + self._width :])
        return record

    def remove_owned(self, key: bytes, owner: bytes) -> None:
        """Removes the records of one consumer from a page of the pending list."""
        page, width = self._rows.get(key), self._width
        kept = [
            page[offset : offset + width]
            for offset in range(0, len(page), width)
            if not page.startswith(owner, offset + ID_BYTES)
        ]
        self._rows.set(key, b"".join(kept))
