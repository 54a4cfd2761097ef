"""Records the log and the snapshots of a class across an upgrade, as this release stores them.

    python -m tests.classes.versions.recorded NAME

Add a sample for a new format. Never replace one that a release has written.
"""

# ruff: noqa: RUF012 - each instance gets a copy of a default

import sys
from collections import Counter, deque
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import Flag
from pathlib import Path
from typing import Annotated, Any, NamedTuple
from uuid import UUID

import msgspec
from tests.classes.versions.nodes import ClassCluster

from quorate import Replicated, command, since
from quorate.raft.entry import Entry

SAMPLES = Path(__file__).with_name("samples")


class Sample(msgspec.Struct):
    """A whole log, and the sections and the digest of the state after some of its entries."""

    entries: list[Entry]
    snapshots: dict[int, tuple[list[bytes], bytes]]


class Access(Flag):
    READ = 1
    WRITE = 2


class Point(NamedTuple):
    x: float
    y: float = 0.5


def release(version):
    """Returns the recorded class. Do not change what it declares or does."""

    @dataclass
    class Book:
        title: str
        price: Decimal
        access: Access = Access.READ
        if version >= 2:
            shelf: Annotated[Point | None, since(2)] = None

    class Library(Replicated, version=version):
        books: dict[UUID, Book] = {}
        recent: deque[Book] = deque(maxlen=3)
        oddities: list[Any] = [2**70]

        @command
        def add(self, title: str, *, price: Decimal = Decimal("1.50")) -> Book:
            book = Book(title, price, Access.READ | Access.WRITE)
            self.books[self.context.random.uuid()] = book
            self.recent.append(book)
            self.context.schedule(0.1, Library.note, self.context.date)
            self.context.schedule(3600, Library.note, title)
            return book

        @command
        def note(self, value: Any) -> None:
            self.oddities.append(value)

        @command
        def refuse(self, reason: str) -> None:
            raise ValueError(reason)

        def upgrade(self, version):
            for book in self.books.values():
                book.shelf = Point(version)

    return Library


ODDITIES = (
    {"b", "a", 3},
    frozenset({(1, 2), (0, "é")}),
    Counter("aab"),
    bytearray(b"\0\xff"),
    "\udc80",
    datetime(2020, 2, 29, 12, tzinfo=UTC),
    [None, True, -1.5, -(2**64)],
    list(range(2_500)),  # more than one piece
)


def record():
    cluster, snapshots = ClassCluster(release(1)), {}

    def use(title):
        cluster.call(1, "add", title)
        cluster.begin(2, "refuse", title)
        cluster.call(3, "note", title)
        state = cluster[1].node.state
        snapshots[state.last_applied] = list(filter(None, state.snapshot())), state.digest()

    cluster.call(1, "note", ODDITIES)
    use("first")
    for node in (1, 2, 3):
        cluster.install(node, release(2))
    use("second")
    raft = cluster[1].raft
    return Sample([raft.entry_at(index + 1) for index in range(raft.commit_index)], snapshots)


if __name__ == "__main__":
    with (SAMPLES / f"{sys.argv[1]}.msgpack").open("xb") as file:
        file.write(msgspec.msgpack.encode(record()))
