"""A replicated class as the state machine of a replica."""

import hashlib
from collections.abc import Iterator

from quorate.classes.calls import QueryCall
from quorate.classes.dismantling import dismantle
from quorate.classes.executor import Executor
from quorate.classes.host import ClassHost
from quorate.classes.replicated import Replicated
from quorate.classes.replies import DROPPED_REPLY
from quorate.classes.snapshots import declaration_in, sections_of
from quorate.classes.values.stream import PieceReader
from quorate.classes.versions.compatibility import check_declaration
from quorate.classes.versions.raising import raise_version


class ClassMachine:
    """A `StateMachine`, `LeveledMachine` and `VersionedMachine` that holds the user's object.

    It runs at the version of its class until it gets a declaration, which on a node precedes every
    command. Unlike other machines, it must get no entry while its snapshot is being fetched.
    """

    dropped_reply = DROPPED_REPLY
    entry_steps = 0
    is_entry_spent = False
    stored_reply_bytes = None

    def __init__(self, host: ClassHost) -> None:
        self._definition = host.definition
        self._executor = Executor(host)
        self._executor.circumstances.version = host.definition.version
        self._declaration = b""
        self._reader: PieceReader | None = None  # while a snapshot is being restored
        self._query_date_ms = 0

    @property
    def instance(self) -> Replicated:
        """The user's object."""
        return self._executor.instance

    @property
    def version(self) -> int:
        """The version of the class that is in force."""
        return self._executor.circumstances.version

    @property
    def changes(self) -> int:
        """Grows with each command, timer and upgrade that this machine executes."""
        return self._executor.changes

    # ------------------------------------------------------------------ as a `StateMachine`

    def apply(self, command: bytes) -> bytes:
        return self._executor.apply(command)

    def query(self, query: QueryCall, /) -> bytes:
        return self._executor.query(query.data, date_ms=self._query_date_ms)

    def snapshot(self) -> Iterator[bytes]:
        return sections_of(self._executor, self._definition, self._declaration)

    def restore(self, section: bytes) -> None:
        if self._reader is None:
            self._declaration = declaration_in(section, self._definition)
            if self._declaration:
                check_declaration(self._definition, self._declaration)
            self._reader = self._definition.codec.reader()
            return
        self._reader.feed(section)
        if self._reader.is_done:
            self._executor.restore(self._reader.value)
            self._reader = None

    def dismantle(self) -> Iterator[None]:
        remains = [self._executor, self._reader]
        del self._executor, self._reader
        return dismantle(remains)

    def digest(self) -> bytes:
        checksum = hashlib.sha256()
        for section in self.snapshot():
            checksum.update(section)
        return checksum.digest()

    # ------------------------------------------------------------------ as a `VersionedMachine`

    @property
    def declared_version(self) -> int:
        return self.version if self._declaration else 0

    def declare(self, declaration: bytes) -> None:
        version = check_declaration(self._definition, declaration)
        if self._declaration:
            assert version > self.version, "a leader has applied all declarations before its own"
            raise_version(self._executor, self._definition, version)
        else:  # the initial state needs no upgrade
            self._executor.circumstances.version = version
        self._declaration = declaration

    # ------------------------------------------------------------------ as a `LeveledMachine`

    def enter(self, *, index: int, date_ms: int, level: int) -> None:  # noqa: ARG002
        self._executor.enter(index=index, date_ms=date_ms)
        self._executor.fire_timers()

    def set_origin(self, date_ms: int) -> None:
        """Does nothing: a class sees only dates."""

    def shift_dates(self, shift_ms: int, *, index: int) -> None:  # noqa: ARG002
        self._executor.circumstances.shift_ms = shift_ms

    def set_date(self, date_ms: int) -> None:
        self._query_date_ms = date_ms

    def begin_history(self, *, date_ms: int, least_token: int) -> None:
        """Does nothing: a class has no fencing tokens."""

    @property
    def next_deadline_ms(self) -> int | None:
        return self._executor.circumstances.timers.next_due_ms

    def free(self) -> bool:
        return False
