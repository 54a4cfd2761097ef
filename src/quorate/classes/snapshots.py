"""The sections of a class's snapshot: a header, then the pieces of its state.

Python objects cannot be copied on write. So the sections are encoded from the live object as they
are fetched, and the replica holds its entries back until the last one (`Service.holds_entries`).
Queries go on. Equal states give equal sections, so their hash is the digest.
"""

from collections.abc import Iterator

from quorate.classes.definition import ClassDefinition
from quorate.classes.errors import UnstorableError
from quorate.classes.executor import Executor
from quorate.replica.state_machine import IncompatibleClassError, SnapshotRefusedError

_HEADER = b"quorate class 1\n"
"""Begins the first section, in which the declaration in force follows. 1 is the format."""


def sections_of(
    executor: Executor, definition: ClassDefinition, declaration: bytes
) -> Iterator[bytes]:
    """Yields the sections, and an empty one between two pieces, at which the node's turn ends.

    Raises:
        SnapshotRefusedError: a value cannot be stored, or a query has changed the state.
    """
    changes = executor.changes
    yield _HEADER + declaration
    pieces = definition.codec.pieces(executor.state(), version=executor.circumstances.version)
    try:
        for number, piece in enumerate(pieces):
            if number:
                yield b""
            assert executor.changes == changes, "entries wait for the end of a snapshot"
            yield piece
    except UnstorableError as error:
        raise SnapshotRefusedError(str(error)) from error
    except RuntimeError as error:  # from the iterator of a container
        raise SnapshotRefusedError(f"a query has changed {definition.name} ({error})") from error


def declaration_in(header: bytes, definition: ClassDefinition) -> bytes:
    """Returns the declaration in the first section, or raises `IncompatibleClassError`."""
    if not header.startswith(_HEADER):
        raise IncompatibleClassError(
            "the snapshot belongs to a key/value server, a `ReplicatedMachine` or a later release "
            f"of quorate, not to the class {definition.name}: give this node a directory of its own"
        )
    return header.removeprefix(_HEADER)
