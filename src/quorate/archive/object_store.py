"""The interface between an archive and its storage, which is a directory or an S3 bucket.

An object name is a path such as `one/two/three`. It consists of printable ASCII, and no component
is empty or starts with a dot. An object appears atomically, and is durable when `put` returns.
Several threads, processes and machines may use one store concurrently.

Every method may block for a long time, and raises `ArchiveError` if the store fails or rejects the
request.
"""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple, Protocol

from quorate.storage.disk import Readable


class ArchiveError(Exception):
    """An archive cannot be read or written. The message gives the location and what to do."""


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

    def directories(self) -> list[str]:
        """Returns the top-level directories, sorted."""
        ...

    def objects(self, directory: str, *, after: str = "") -> Iterator[StoredObject]:
        """Lists the objects at any depth below a directory such as `one/two/`, sorted by name.

        Only objects whose full name sorts after `after` are returned, and skipping the others costs
        nothing. A missing directory is treated as empty.
        """
        ...

    def put(self, name: str, content: Readable) -> None:
        """Writes an object of any size with little memory. Replaces any object of that name."""
        ...

    def read(self, name: str) -> bytes | None:
        """Returns the content of a small object, or None if the object does not exist."""
        ...

    def open(self, name: str) -> AbstractContextManager[Readable]:
        """Opens an object of any size. Sequential reads are fast, even small ones.

        Raises:
            NoSuchObjectError: the object does not exist.
        """
        ...

    def remove(self, names: Sequence[str]) -> None:
        """Removes objects; some of them may be gone already."""
        ...
