"""Records of one length, each beginning with an id, packed into rows in the order of their ids.

A *page* is a row with up to `PAGE_RECORDS` records. Its key is a prefix and an id that none of its
records exceeds, so the first row from an id on is the page for that id.
"""

from collections.abc import Iterator
from typing import Final

from quorate.kv.data.types.streams.bisection import count_below
from quorate.kv.data.types.streams.rows import SortedRows
from quorate.protocol.stream_ids import ID_BYTES, MAX_ID

PAGE_RECORDS: Final = 64
"""The computed memory follows from the pages, so level 7 fixes it."""


class Pages:
    """A view of the rows with one prefix.

    Args:
        rows: hold the pages.
        prefix: of their keys.
        width: the length of a record.
    """

    __slots__ = ("_prefix", "_rows", "_width")

    def __init__(self, rows: SortedRows, prefix: bytes, width: int) -> None:
        self._rows = rows
        self._prefix = prefix
        self._width = width

    def _locate(self, entry_id: bytes) -> tuple[bytes, bytes, int]:
        """Returns the key and the page for an id, and the offset of the id's place in the page."""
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
        self._store(key, new, PAGE_RECORDS if is_appended else PAGE_RECORDS // 2)
        return old

    def append(self, records: bytes) -> None:
        """Adds records whose ids are greater than all others."""
        key, page = self._rows.first_from(self._prefix + records[:ID_BYTES], self._prefix)
        last_key = self._prefix + MAX_ID
        if page and key != last_key:  # the later pages have gone, so this one becomes the last
            self._rows.set(key, b"")
        self._store(last_key, page + records, PAGE_RECORDS)

    def _store(self, key: bytes, page: bytes, split_records: int) -> None:
        """Stores a page. While it is too long, its first `split_records` become a new page."""
        width, start = self._width, 0
        while len(page) - start > PAGE_RECORDS * width:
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

    def remove_marked(self, key: bytes, mark: bytes) -> None:
        """Removes those records of a page in which these bytes follow the id."""
        page, width = self._rows.get(key), self._width
        kept = [
            page[offset : offset + width]
            for offset in range(0, len(page), width)
            if not page.startswith(mark, offset + ID_BYTES)
        ]
        self._rows.set(key, b"".join(kept))
