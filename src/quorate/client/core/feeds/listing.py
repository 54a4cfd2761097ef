"""Takes a consistent snapshot of the string keys under a prefix, without blocking writers.

This is the logic behind `Clerk.listing`. It opens the change feed, scans the keys, and applies the
feed's new changes after each page of the scan. A key that changes during the scan ends up with the
value from its last change. Any other key had the same value throughout. The result is therefore the
state at one feed position.

Reading the feed between pages keeps a long scan from falling so far behind that the feed drops
unread changes.
"""

from typing import NamedTuple

from quorate.client.core.clerk import operations
from quorate.client.core.clerk.operations import Operation, Plan, ScanPage
from quorate.client.core.errors import PositionTooOldError
from quorate.client.core.feeds import commands
from quorate.client.core.feeds.changes import Position
from quorate.client.core.feeds.commands import UNREPORTED
from quorate.client.core.feeds.reader import PAGE_ENTRIES, open_reader
from quorate.client.core.feeds.values import Strings, ValueReader, read_in_parts

MAX_ATTEMPTS = 5
"""How many attempts a listing makes before it reports that it cannot keep up with the feed."""


class Listing(NamedTuple):
    """The keys that hold a string, with their values, as they were at `position`."""

    values: dict[bytes, bytes]
    position: Position


def list_values(
    prefix: bytes, page_entries: int = PAGE_ENTRIES
) -> Plan[tuple[Strings, ValueReader]]:
    """Returns the strings, and a reader at their position; raises like `open_reader`."""
    cause = None
    for _ in range(MAX_ATTEMPTS):
        try:
            reader = ValueReader((yield from open_reader(prefix, None, page_entries)))
            return (yield from _scan(prefix, reader)), reader
        except PositionTooOldError as error:
            cause = error
    raise PositionTooOldError(
        f"the listing has lost its place in the feed {MAX_ATTEMPTS} times: give the feed a greater "
        "`max_length`"
    ) from cause


def _scan(prefix: bytes, reader: ValueReader) -> Plan[Strings]:
    values = Strings()
    next_page: Operation[ScanPage[bytes]] | None = operations.scan(prefix)
    while next_page is not None:
        found: ScanPage[bytes] = yield next_page
        keys = [key for key in found.items if not key.startswith(UNREPORTED)]
        values.add_page(keys, (yield from read_in_parts(keys, commands.read_strings)))
        present = yield from reader.reader.present_position()
        while reader.position < present:
            values.apply((yield from reader.read(0)))
        next_page = found.following
    return values
