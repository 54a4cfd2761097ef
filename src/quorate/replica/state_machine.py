"""The interfaces that a state machine implements in order to be replicated, and its errors.

Every machine is a `StateMachine`. Sessions, which work with any machine, make each command take
effect exactly once. The key/value machine is also a `LeveledMachine`, and an application's class is
also a `VersionedMachine`.

A version is to an application what a feature level is to Quorate: an entry sets the version, and
later entries are applied by its rules. That entry contains a *declaration* of the version, which
only the machine can interpret. A node whose machine is incompatible with the declaration stops at
that entry.
"""

import struct
from collections.abc import Callable, Iterator
from traceback import walk_tb
from typing import NamedTuple, Protocol, Self, runtime_checkable

import msgspec

from quorate.wire.announcement import MachineVersion

SECTION_BYTES = 64 * 1024
"""About how many bytes of a snapshot one section holds."""


MEMORY_RESERVE = [bytes(4 * 1024 * 1024)]
"""Freed after a failure, so that a process that is out of memory can still report the command.

Its pages are never touched, so it takes only address space.
"""
_FIELD_BYTES = 8
_PLACE = struct.Struct(">QQ")


class StateMachine[QueryT, ResultT](Protocol):
    """A deterministic state machine: its state and replies depend only on the commands applied.

    Every node applies the same commands in the same order, and must reach exactly the same state. A
    machine must therefore depend only on its state and the command. It must not use a clock,
    randomness, the environment, configuration that could differ between nodes, or an order that
    depends on addresses or hash seeds (as when iterating over a set). A limit that can change a
    result must be part of the state.

    A machine is called from one thread. It owns its state, and must not modify an object after
    returning it.
    """

    def apply(self, command: bytes) -> bytes:
        """Executes an encoded command and returns its encoded reply.

        If a command fails or cannot be decoded, return a reply that says so, identical on every
        node. The reply is stored until the client has acknowledged it, so keep it small.

        This method must never raise, whatever the input. The command is in the log, so an exception
        stops every node at every start, with an `ApplyError` that gives the command's place in the
        log.
        """
        ...

    def query(self, query: QueryT, /) -> ResultT:
        """Answers a read without changing the state. Queries and results are never encoded."""
        ...

    def snapshot(self) -> Iterator[bytes]:
        """Returns the whole state as of this call, in sections of about `SECTION_BYTES`.

        A section may be larger if it contains a single large item. The machine keeps applying
        commands while the sections are fetched, but the sections must reflect the state at the time
        of the call. No call may take long, including this one, so encode a large state lazily. An
        empty section carries no data, and gives the machine time to clean up.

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

        Called when another machine replaces this one. No other method of this interface follows.
        Dropping the iterator frees the rest at once.
        """
        ...

    def digest(self) -> bytes:
        """Returns a checksum of the whole state, to compare nodes.

        It is the same on every node that applied the same commands, although their snapshots may be
        ordered differently. It may take long.
        """
        ...


# ---------------------------------------------------------------------- levels and Unix time


@runtime_checkable
class LeveledMachine(Protocol):
    """The additional interface of a machine that depends on the feature level and Unix time."""

    dropped_reply: bytes
    """A short reply for a retried write whose stored reply was evicted."""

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
            date_ms: the entry's stored Unix time (`Calendar`), in milliseconds.
        """
        ...

    def set_origin(self, date_ms: int) -> None:
        """Sets the stored Unix time's offset from cluster time, starting with the next entry."""
        ...

    def shift_dates(self, shift_ms: int, *, index: int) -> None:
        """Sets the shown Unix time's offset from the stored one, starting with entry `index`."""
        ...

    def set_date(self, date_ms: int) -> None:
        """Sets the current stored Unix time for reads. It is never before the last entry's."""
        ...

    def begin_history(self, *, date_ms: int, least_token: int) -> None:
        """Prepares the state for a new cluster (`NewHistory`). Called right after `enter`."""
        ...

    @property
    def next_deadline_ms(self) -> int | None:
        """The stored Unix time at which the machine needs an entry, even without commands."""
        ...

    def free(self) -> bool:
        """Frees some of the data that commands have removed; returns whether more remains."""
        ...


@runtime_checkable
class ExpiringMachine(Protocol):
    """The additional interface of a `LeveledMachine` whose reads wait for expiry (`expiry`)."""

    def is_overdue(self, query: object, date_ms: int) -> bool:
        """Whether a query reads data that an entry at this stored Unix time would expire."""
        ...


class NewHistory(NamedTuple):
    """The information given to a machine when a restore or recovery starts a new cluster.

    The old cluster may have continued past this state, and clients remember what they saw there.
    Numbers that must never repeat, such as fencing tokens, therefore skip every value that the old
    cluster may have issued.
    """

    date_ms: int
    """The Unix time on the computer that made the new cluster."""
    least_token: int = 0
    """The operator's lower bound for the new cluster's tokens; 0 if there is none."""
    skipped: tuple[Place, ...] = ()
    """The steps that an application's machine must skip (`replica.failures`)."""

    def encode(self) -> bytes:
        """Returns the data of the entry that bootstraps a recovered cluster."""
        places = b"".join(_PLACE.pack(*place) for place in self.skipped)
        return (
            self.date_ms.to_bytes(_FIELD_BYTES) + places + self.least_token.to_bytes(_FIELD_BYTES)
        )

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Decodes the result of `encode`. It never raises, whatever the bytes."""
        starts = range(_FIELD_BYTES, len(data) - _FIELD_BYTES - _PLACE.size + 1, _PLACE.size)
        skipped = tuple(Place(*_PLACE.unpack_from(data, start)) for start in starts)
        return cls(
            int.from_bytes(data[:_FIELD_BYTES]), int.from_bytes(data[-_FIELD_BYTES:]), skipped
        )


# ---------------------------------------------------------------------- versions


class IncompatibleClassError(ValueError):
    """The log or a snapshot belongs to another class, or to a version this class cannot support.

    The error stops the node, which would otherwise diverge from the nodes that can read the data.
    """


@runtime_checkable
class VersionedMachine(Protocol):
    """The additional interface of a machine that has versions."""

    @property
    def declared_version(self) -> int:
        """The version that the last declaration has set; 0 before the first."""
        ...

    def declare(self, declaration: bytes) -> None:
        """Sets the version right after `enter`, or raises `IncompatibleClassError`."""
        ...

    def find_obstacle(self) -> str:
        """Returns why the state cannot move to a later version, or "" if it can. May pause."""
        ...


class OwnVersion(msgspec.Struct, frozen=True):
    """The version of the machine that a node runs."""

    announced: MachineVersion
    """The version as announced in the node's handshake."""
    declaration: bytes
    """The data of the entry that sets this version."""
    check: Callable[[bytes], object]
    """Raises `IncompatibleClassError` unless the machine is compatible with a declaration."""


def declare(machine: object, declaration: bytes) -> None:
    """Applies an entry that sets the version, or raises `IncompatibleClassError`."""
    if not isinstance(machine, VersionedMachine):
        raise IncompatibleClassError(
            "the data belongs to an application's `Replicated` class: open it with that application"
        )
    machine.declare(declaration)


# ---------------------------------------------------------------------- failures


class SnapshotRefusedError(Exception):
    """The state holds a value that no snapshot can store. The text says where that value is.

    A machine raises it in place of a section. The node keeps serving, and tries again later.
    """


class Place(NamedTuple):
    """The location of a command in the log, written as `INDEX:POSITION`."""

    entry: int
    position: int
    """Its position among all commands of that entry, executed or not, starting at 1.

    An embedded node counts the steps that the entry executes instead (`replica.failures`).
    """

    def __str__(self) -> str:
        return f"{self.entry}:{self.position}"


class ApplyError(Exception):
    """A state machine has raised an exception in `apply`.

    The state is unusable afterwards: the command may have been applied in part.
    """

    def __init__(self, place: Place, command: bytes, original: Exception) -> None:
        super().__init__(f"the state machine has failed in command {place} of the log")
        self.place = place
        self.command = command
        self.original = original
        self.__cause__ = original  # compiled code ignores the `from` of `raise`

    @property
    def cause(self) -> str:
        """The type and origin of the exception, without its text, which may hold user data."""
        origin = ""
        for frame, line in walk_tb(self.original.__traceback__):
            file = "/".join(frame.f_code.co_filename.split("/")[-2:])
            origin = f" in {file}, line {line}"
        return f"{type(self.original).__name__}{origin}"


Interceptor = Callable[[Place, bytes, Callable[[bytes], bytes]], bytes]
"""Called with a `Place`, the command, and the machine's `apply`; returns the reply."""


# Several modules decode this class, so analyse it under this module's import lock.
msgspec.msgpack.Decoder(Place)
