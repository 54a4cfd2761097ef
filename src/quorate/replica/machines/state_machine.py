"""The interface that a state machine implements in order to be replicated.

The key/value table is one such machine. Sessions, which work with any machine, make each command
take effect exactly once.
"""

from collections.abc import Iterator
from typing import Protocol, TypeVar, runtime_checkable

SECTION_BYTES = 64 * 1024
"""About how many bytes of a snapshot one section holds."""

QueryT_contra = TypeVar("QueryT_contra", contravariant=True)
ResultT_co = TypeVar("ResultT_co", covariant=True)


class SnapshotRefusedError(Exception):
    """The state holds a value that no snapshot can store. The text names the value's place.

    A machine raises it in place of a section. The node keeps serving, and tries again later.
    """


@runtime_checkable
class LeveledMachine(Protocol):
    """The additional interface of a machine that depends on the feature level and the date."""

    dropped_reply: bytes
    """A short reply for a repeated write whose stored reply was evicted."""

    entry_steps: int
    """How much work the commands of the current entry have done, in steps of about 0.1 µs."""

    is_entry_spent: bool
    """Whether the current entry has used up its budget, so that no more commands are applied.

    Reads wait while a node applies an entry. The value depends only on the state and the entry.
    """

    @property
    def stored_reply_bytes(self) -> int | None:
        """A tighter limit on clients' stored replies, derived only from the state; or None."""
        ...

    def enter(self, *, index: int, date_ms: int, level: int) -> None:
        """Prepares for the next entry, or for the sections of a snapshot.

        Args:
            index: the index of the entry.
            date_ms: the stored date of the entry (`Calendar`), in milliseconds since 1970.
            level: the feature level at which its commands are executed.
        """
        ...

    def set_origin(self, date_ms: int) -> None:
        """Sets how far stored dates are ahead of cluster time, from the next entry on."""
        ...

    def shift_dates(self, shift_ms: int, *, index: int) -> None:
        """Sets how far shown dates are ahead of stored ones, from the entry at `index` on."""
        ...

    def set_date(self, date_ms: int) -> None:
        """Sets the current date for reads. It is no earlier than that of the last entry."""
        ...

    def begin_history(self, *, date_ms: int, least_token: int) -> None:
        """Makes the state that of a new cluster, right after `enter`; see `NewHistory`."""
        ...

    @property
    def next_deadline_ms(self) -> int | None:
        """The date at which the machine needs an entry, whether there are commands or not."""
        ...

    def free(self) -> bool:
        """Frees some of the data that commands have removed; returns whether more remains."""
        ...


class StateMachine(Protocol[QueryT_contra, ResultT_co]):
    """A deterministic machine: its state and replies follow from the commands applied.

    Every node applies the same commands in the same order, and must get the same state to the
    last byte. So a machine depends on nothing but its state and the command: no clock, no
    randomness, no environment, no configuration that could differ between nodes, no order that
    depends on addresses or hash seeds (as when iterating over a set). A limit that can change a
    result is part of the state.

    A machine is called from one thread. It owns its state; nothing that it returns may change
    later.
    """

    def apply(self, command: bytes) -> bytes:
        """Executes an encoded command and returns its encoded reply.

        A command that fails or cannot be decoded gets a reply that says so, the same on every
        node. The reply is stored until the client has acknowledged it, so keep it small.

        It never raises, whatever the bytes. The command is in the log, so an exception stops every
        node at every start, with an `ApplyError` that gives the command's place in the log.
        """
        ...

    def query(self, query: QueryT_contra, /) -> ResultT_co:
        """Answers a read without changing the state. Queries and results are never encoded."""
        ...

    def snapshot(self) -> Iterator[bytes]:
        """Returns the whole state as of this call, in sections of about `SECTION_BYTES`.

        A section may be larger for a single large item. The machine keeps applying commands while
        the sections are fetched, and the sections keep the state as of the call. No call takes
        long, this one included: a large state is encoded as it is fetched. An empty section holds
        nothing, and gives a machine time to clean up.

        At most one such iterator is in use at a time. It ends with the last section, or when it is
        dropped.
        """
        ...

    def restore(self, section: bytes) -> None:
        """Restores one section of a snapshot. Sections arrive in order, without the empty ones.

        It is called on a new machine before anything else. A machine that got only a part of the
        sections is dropped.

        Raises:
            ValueError: the bytes are not a section of a snapshot. The state is then undefined.
        """
        ...

    def dismantle(self) -> Iterator[None]:
        """Frees the state, a little with each step, because freeing millions of items takes long.

        Called when another machine has replaced this one. Nothing else is called after that.
        Dropping the iterator frees the rest at once.
        """
        ...

    def digest(self) -> bytes:
        """Returns a checksum of the whole state, to compare nodes.

        It is the same on every node that applied the same commands, although their snapshots may be
        ordered differently. It may take long.
        """
        ...
