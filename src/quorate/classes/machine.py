"""The state machine for a replicated class. It owns the user's object and runs its methods.

Commands, timers and upgrades get the same inputs on every node. Their exceptions become replies or
incidents (`host.Incident`). Errors that may not occur on every node, such as `MemoryError`, are
different: the cluster must agree on how to handle them (`replica.failures`).

A snapshot consists of a header and the encoded pieces of the state. Python objects do not support
copy-on-write, so each section is encoded from the live object when it is fetched. The replica
applies no entries until it has the last section (`Service.holds_entries`), but queries continue.
Equal states give identical sections, so the hash of the sections serves as the state's digest.

Snapshots omit the fields added by a class version that is not in force yet. A new release may
already set those fields, for example while it replays old commands, so their values can differ
between nodes. Each node therefore resets them to their defaults before `upgrade` runs, as if it had
just restored a snapshot.

The alternatives to encoding the live object are worse: a full copy would double the memory, and
`fork` is unsafe in an application with threads.
"""

import contextvars
import hashlib
import math
from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any

from quorate.classes.context import Circumstances, TimerTable
from quorate.classes.definition import Arguments, ClassDefinition
from quorate.classes.dismantling import dismantle
from quorate.classes.errors import UnstorableError, VersionNotInForceError
from quorate.classes.host import ClassHost, Incident, Invocation, QueryCall, decode_call
from quorate.classes.replicated import ChangeWatch, Replicated, attach
from quorate.classes.replies import DROPPED_REPLY, extend_checksum, is_local, limited, refusal
from quorate.classes.values.codec import PieceReader
from quorate.classes.values.records import RecordKind
from quorate.classes.versions import check_declaration
from quorate.protocol.levels import Since
from quorate.replica.state_machine import IncompatibleClassError, SnapshotRefusedError
from quorate.slices import pause_point

TIMERS_PER_ENTRY = 256
"""The maximum number of timers per entry. The leader appends more entries while timers are due."""
MAX_FAILURE_BYTES = 8 * 1024
"""The limit on the reply to a skipped command, which a node keeps in its identity file."""

_HEADER = b"quorate class 1\n"
"""The start of the first section, with format version 1. The declaration in force follows."""


class ClassMachine:
    """The `StateMachine` that holds the user's object.

    It supports feature levels, class versions and skipping failed commands. It uses the version of
    its own class until it receives a declaration, which on a node happens before any command.
    Unlike other machines, it must not be given an entry while its snapshot is being fetched.
    """

    dropped_reply = DROPPED_REPLY
    entry_steps = 0
    is_entry_spent = False
    stored_reply_bytes = None

    def __init__(self, host: ClassHost) -> None:
        self.instance: Replicated = host.definition.cls()
        self.changes = 0
        """Counts the commands, timers and upgrades. It is not part of the replicated state."""
        self._host, self._definition = host, host.definition
        self._circumstances: Circumstances = self.instance._circumstances  # noqa: SLF001
        self._circumstances.is_replica = True
        self._declaration = b""
        self._reader: PieceReader | None = None  # while a snapshot is being restored
        self._query_date_ms = 0
        self._level = 1
        self._last_mistake = ""
        self.running_step = 0
        self.entry_checksum = 0
        self._steps = 0  # the commands, timers and upgrades started in this entry
        self._step = ("", "", b"")  # the kind, name and encoded call of the latest step
        self._skipped: Mapping[int, bytes] = {}

    # ------------------------------------------------------------------ commands and timers

    def enter(self, *, index: int, date_ms: int, level: int) -> None:
        """Sets the time and the random numbers of an entry, and runs the timers that are due."""
        self._level = level
        self._circumstances.enter(index=index, date_ms=date_ms)
        for _ in range(TIMERS_PER_ENTRY):
            timer = self._circumstances.timers.take_due(date_ms)
            if timer is None:
                return
            _, name, keywords, values = timer
            if self._begin_step("timer", name) is None:
                self._run_unattended(self._decode("timer", name, Arguments(1, keywords, values)))

    def apply(self, command: bytes) -> bytes:
        """Executes a command and returns its reply.

        Raises:
            Exception: an error that may not occur on other nodes. The state is then unusable.
        """
        name, arguments = decode_call(command)
        try:
            self._circumstances.require_version(name, arguments.since)
        except VersionNotInForceError as error:
            return refusal(error)
        if (skipped := self._begin_step("command", name, command)) is not None:
            return skipped
        invocation, version = self._decode("command", name, arguments), self._circumstances.version
        try:
            reply = self._host.replies.of_result(name, self._run(invocation), version)
        except BaseException as error:
            if is_local(error):
                raise
            is_portable = self._level >= Since.PORTABLE_ERRORS
            place = b"%d:%d" % (self._circumstances.index, self._steps) if is_portable else b""
            reply = self._host.replies.of_exception(name, error, command, version, place=place)
        self._after_change(name, reply)
        return limited(name, reply)

    def _decode(self, kind: str, name: str, arguments: Arguments) -> Invocation:
        """Decodes a call, or raises `IncompatibleClassError`.

        An error reply would be wrong, because nodes running another release may execute the call.
        """
        method = self._definition.methods.get(name)
        if method is None or method.is_command == (kind == "query"):
            raise IncompatibleClassError(
                f"the log has the command {name!r}, which {self._definition.name} lacks: start a "
                "release that has it. Keep old commands, and mark new ones with `since`"
            )
        args, kwargs = self._definition.decode(arguments)
        if not method.accepts(args, kwargs):
            raise IncompatibleClassError(
                f"the log has a call of {method.title} that does not fit its parameters: start a "
                "release that it fits. Keep old parameters, and mark new ones with `since`"
            )
        return Invocation(kind, name, args, kwargs)

    def _run(self, invocation: Invocation) -> object:
        method = getattr(self.instance, invocation.name)
        if self._host.around is None:
            return method(*invocation.args, **invocation.kwargs)
        with self._host.around(self.instance, invocation):
            return method(*invocation.args, **invocation.kwargs)

    def _run_unattended(self, invocation: Invocation) -> None:
        try:
            with self._circumstances.without_caller():
                self._run(invocation)
        except BaseException as error:
            if is_local(error):
                raise
            self._host.report(Incident(invocation.kind, invocation.name, error))
        self._after_change(invocation.name, b"-")

    def _after_change(self, name: str, reply: bytes) -> None:
        self.running_step = 0
        self.entry_checksum = extend_checksum(self.entry_checksum, reply)
        self.changes += 1
        runs = self._circumstances.runs[name] = self._circumstances.runs[name] + 1
        if runs.bit_count() == 1:
            self._audit(name)
        pause_point()

    def _audit(self, name: str) -> None:
        """Checks a small state for invalid values after a method's 1st, 2nd, 4th... execution.

        This reveals bugs when an application is first tried, at almost no cost. Errors are only
        reported. Each node counts executions since its own start, so the outcome must not affect
        the state.
        """
        try:
            if self._definition.encode_if_small(self.instance) is not None:
                self._definition.check_state(self.instance)
        except Exception as error:  # noqa: BLE001 - a check runs methods of the user's values
            self._report_state(name, error)

    def _report_state(self, name: str, error: Exception) -> None:
        if str(error) != self._last_mistake:
            self._last_mistake = str(error)
            self._host.report(Incident("state", name, error))

    # ------------------------------------------------------------------ failures

    def plan_entry(self, skipped: Mapping[int, bytes]) -> None:
        self._steps, self._skipped, self.entry_checksum = 0, skipped, 0

    def _begin_step(self, kind: str, name: str, call: bytes = b"") -> bytes | None:
        """Counts a command, timer or upgrade. Returns its reply if it is skipped, else None."""
        self._steps += 1
        reply = self._skipped.get(self._steps)
        if reply is None:
            self.running_step, self._step = self._steps, (kind, name, call)
        elif not reply:
            error = RuntimeError("not executed: `quorate recover` has skipped it")
            self._host.report(Incident(kind, name, error))
            return self._host.replies.of_exception(name, error, call, self.version)
        return reply

    def discard(self, error: Exception) -> bytes | None:
        if not is_local(error):
            return None
        self._free_attributes()
        kind, name, call = self._step
        self._host.report(Incident(kind, name, error))
        reply = self._host.replies.of_exception(name, error, call, self.version)
        if len(reply) > MAX_FAILURE_BYTES:
            short = RuntimeError(f"not executed: it has raised {type(error).__name__}")
            return self._host.replies.of_exception(name, short, call, self.version)
        return reply

    def _free_attributes(self) -> None:
        remains = list(vars(self.instance).values())
        vars(self.instance).clear()
        for _ in dismantle(remains):
            pause_point(may_vary=True)

    # ------------------------------------------------------------------ queries

    def query(self, query: QueryCall, /) -> bytes:
        """Answers a query. Any exception goes to the caller, since nothing changes."""
        circumstances = self._circumstances
        name, arguments = decode_call(query.data)
        entry_date_ms = circumstances.date_ms
        circumstances.date_ms = max(self._query_date_ms, entry_date_ms)
        try:
            circumstances.require_version(name, arguments.since)
            return self._answer(self._decode("query", name, arguments))
        except VersionNotInForceError as error:
            return refusal(error)
        except (Exception, SystemExit) as error:  # noqa: BLE001 - passed on to the caller
            return self._host.replies.of_exception(name, error, query.data, circumstances.version)
        finally:
            circumstances.date_ms = entry_date_ms

    def _answer(self, invocation: Invocation) -> bytes:
        name = invocation.name
        runs = self._circumstances.runs[name] = self._circumstances.runs[name] + 1
        watch = ChangeWatch(self._definition, self.instance) if runs.bit_count() == 1 else None
        try:
            # A query may run on the application's loop, whose decimal context must not apply.
            result = contextvars.Context().run(self._run, invocation)
            return self._host.replies.of_result(name, result, self._circumstances.version)
        finally:
            if watch is not None and (error := watch.error_after(name)):
                self._report_state(name, error)

    # ------------------------------------------------------------------ snapshots

    def snapshot(self) -> Iterator[bytes]:
        """Yields the sections. An empty section between two pieces ends the node's turn.

        Raises:
            SnapshotRefusedError: a value cannot be stored, or a query has changed the state.
        """
        changes = self.changes
        yield _HEADER + self._declaration
        try:
            for number, piece in enumerate(self._pieces()):
                if number:
                    yield b""
                assert self.changes == changes, "entries wait for the end of a snapshot"
                yield piece
        except UnstorableError as error:
            raise SnapshotRefusedError(str(error)) from error
        except RuntimeError as error:  # from the iterator of a container
            raise SnapshotRefusedError(
                f"a query has changed {self._definition.name} ({error})"
            ) from error

    def restore(self, section: bytes) -> None:
        if self._reader is None:
            self._restore_header(section)
            self._reader = self._definition.codec.reader()
            return
        self._reader.feed(section)
        if self._reader.is_done:
            self._replace_state(self._reader.value)
            self._reader = None

    def _restore_header(self, header: bytes) -> None:
        if not header.startswith(_HEADER):
            raise IncompatibleClassError(
                "the snapshot belongs to a key/value server, a `ReplicatedMachine` or a later "
                f"release of quorate, not to the class {self._definition.name}: give this node a "
                "directory of its own"
            )
        self._declaration = header.removeprefix(_HEADER)
        if self._declaration:
            check_declaration(self._definition, self._declaration)

    def _pieces(self) -> Iterator[bytes]:
        timers = self._circumstances.timers
        state = self.version, timers.last_id, timers.pending, self.instance
        return self._definition.codec.pieces(state, version=self.version)

    def _replace_state(self, state: tuple[Any, ...]) -> None:
        self._circumstances.version, last_id, pending, self.instance = state
        self._circumstances.timers = TimerTable(last_id, pending)
        attach(self.instance, self._circumstances)

    def dismantle(self) -> Iterator[None]:
        remains = [self._circumstances, self.instance, self._reader]
        del self._circumstances, self.instance, self._reader
        return dismantle(remains)

    def digest(self) -> bytes:
        checksum = hashlib.sha256()
        for section in self.snapshot():
            checksum.update(section)
        return checksum.digest()

    # ------------------------------------------------------------------ versions

    @property
    def version(self) -> int:
        """The version of the class that is in force."""
        return self._circumstances.version

    @property
    def declared_version(self) -> int:
        return self.version if self._declaration else 0

    def declare(self, declaration: bytes) -> None:
        version = check_declaration(self._definition, declaration)
        if self._declaration:
            assert version > self.version, "a leader has applied all declarations before its own"
            # Ignore fields added after `version`, because other releases of the class lack them.
            needs_reset = _adds_fields(self._definition, after=self.version, until=version)
            if not self._reset_later_fields() and needs_reset and self._level >= Since.RULINGS:
                return  # the leader declares the version again once the state can be stored
            self._raise_version(version)
        else:  # the initial state needs no upgrade
            self._circumstances.version = version
        self._declaration = declaration

    def find_obstacle(self) -> str:
        try:
            if _adds_fields(self._definition, after=self.version):
                for _ in self._pieces():
                    pause_point()
        except UnstorableError as error:
            return str(error)
        return ""

    def _raise_version(self, version: int) -> None:
        """Resets the attributes added by later versions, and runs `upgrade` up to `version`."""
        present = self.version
        for name, field in self._definition.attributes.items():
            if field.since > present:
                assert field.default is not None, "a field with `since` has a default"
                setattr(self.instance, name, field.default())
        for step in range(present + 1, version + 1):
            self._circumstances.version = step
            if self._begin_step("upgrade", "upgrade") is None:
                self._run_unattended(Invocation("upgrade", "upgrade", (step,), {}))

    def _reset_later_fields(self) -> bool:
        """Resets the fields added by later versions, by encoding and decoding the state.

        Resetting in place would not work for a frozen record in a set. The objects are freed before
        their copies are created, so only the encoding takes extra memory.

        Returns:
            False if a value cannot be stored. All nodes hold that same value.
        """
        if not _adds_fields(self._definition, after=self.version):
            return True
        pieces: deque[bytes] = deque()
        try:
            for piece in self._pieces():
                pieces.append(piece)
                pause_point()
        # The value came from a command that was in flight when the leader checked the state.
        except UnstorableError as error:
            if self._level < Since.RULINGS:
                text = f"{error}. So new fields were not reset, and replicas may differ in them"
                self._report_state("upgrade", UnstorableError(text))
            return False
        self._free_attributes()
        reader = self._definition.codec.reader()
        while pieces:
            reader.feed(pieces.popleft())
            pause_point()
        self._replace_state(reader.value)
        return True

    # ------------------------------------------------------------------ dates

    def set_origin(self, date_ms: int) -> None:
        """Does nothing, because a class sees only the cluster's Unix time."""

    def shift_dates(self, shift_ms: int, *, index: int) -> None:  # noqa: ARG002
        self._circumstances.shift_ms = shift_ms

    def set_date(self, date_ms: int) -> None:
        self._query_date_ms = date_ms

    def begin_history(self, *, date_ms: int, least_token: int) -> None:
        """Does nothing: a class has no fencing tokens."""

    @property
    def next_deadline_ms(self) -> int | None:
        return self._circumstances.timers.next_due_ms

    def free(self) -> bool:
        return False


def _adds_fields(definition: ClassDefinition, *, after: int, until: float = math.inf) -> bool:
    """Whether a version above `after`, up to `until`, adds a field to a record."""
    records = [kind for kind in definition.codec.kinds() if isinstance(kind, RecordKind)]
    fields = (field for kind in records if not kind.is_root for field in kind.fields.values())
    return any(after < field.since <= until for field in fields)
