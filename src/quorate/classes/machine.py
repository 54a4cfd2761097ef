"""A replicated class as the state machine of a replica."""

import hashlib
from collections.abc import Iterator

from quorate.classes.calls import QueryCall
from quorate.classes.executor import Executor
from quorate.classes.host import ClassHost
from quorate.classes.replicated import Replicated
from quorate.classes.replies import DROPPED_REPLY


class ClassMachine:
    """A `StateMachine` and `LeveledMachine` that holds one object of the host's class."""

    dropped_reply = DROPPED_REPLY
    entry_steps = 0
    is_entry_spent = False
    stored_reply_bytes = None

    def __init__(self, host: ClassHost) -> None:
        self._codec = host.definition.codec
        self._executor = Executor(host)
        self._reader = self._codec.reader()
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
        return iter(list(self._codec.pieces(self._executor.state())))

    def restore(self, section: bytes) -> None:
        self._reader.feed(section)
        if self._reader.is_done:
            self._executor.restore(self._reader.value)
            self._reader = self._codec.reader()

    def dismantle(self) -> Iterator[None]:
        return iter(())

    def digest(self) -> bytes:
        return hashlib.sha256(b"".join(self.snapshot())).digest()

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
