"""The interface between an archive and the place where it is kept: a folder, or a bucket of S3.

A name is a path such as `one/two/three`: printable ASCII, and no part of it is empty or begins with
a dot. An object appears as a whole or not at all, and is durable when `put` returns. Several
threads, processes and machines may use one store at a time.

Every method may take long, and raises `ArchiveError` if the store fails or refuses.
"""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple, Protocol

from quorate.storage.disk import Readable


class ArchiveError(Exception):
    """An archive cannot be read or written; the message names the place, and says what to do."""


class NoSuchObjectError(ArchiveError):
    """The object that was to be opened does not exist."""


class StoredObject(NamedTuple):
    """The full name of an object, and its size in bytes."""

    name: str
    size: int


class ObjectStore(Protocol):
    """Named objects, each written atomically."""

    def location(self, name: str) -> str:
        """The object's name in messages to an operator; the store's name if `name` is empty."""
        ...

    def folders(self) -> list[str]:
        """Returns the top-level folders, sorted."""
        ...

    def objects(self, folder: str, *, after: str = "") -> Iterator[StoredObject]:
        """The objects at any depth below a folder such as `one/two/`, sorted by name.

        Only objects whose full name sorts after `after` are returned, and skipping the others costs
        nothing. A folder that does not exist is empty.
        """
        ...

    def put(self, name: str, content: Readable) -> None:
        """Writes an object of any size with little memory. Replaces any object of that name."""
        ...

    def read(self, name: str) -> bytes | None:
        """The content of a small object; None if there is none of this name."""
        ...

    def open(self, name: str) -> AbstractContextManager[Readable]:
        """An object of any size. Reading it from front to back is quick, even in small steps.

        Raises:
            NoSuchObjectError: there is none of this name.
        """
        ...

    def remove(self, names: Sequence[str]) -> None:
        """Removes objects; some of them may be gone already."""
        ...
