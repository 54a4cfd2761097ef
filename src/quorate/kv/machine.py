"""The state machine of a Quorate server: it executes commands on the keyspace.

Its state depends only on the entries that were applied. Each entry is executed by the rules of the
level in force there, so that old entries keep their meaning. Level 1 is in `level1`.
"""

from collections.abc import Iterator

import msgspec

from quorate.kv import level1, sections, transactions
from quorate.kv.access import categories_of
from quorate.kv.catalogue import COMMANDS
from quorate.kv.collection import COLLECTIONS_LEVEL
from quorate.kv.definition import Command
from quorate.kv.errors import CommandError, out_of_memory
from quorate.kv.keyspace import (
    DATABASES,
    DEFAULT_MAX_VALUE_BYTES,
    LARGEST_VALUE_BYTES,
    Call,
    Keyspace,
)
from quorate.kv.query import Figures, Query
from quorate.kv.replies import NULL_ARRAY, OK, ErrorReply, Reply
from quorate.kv.requests import (
    DROPPED_REPLY,
    OK_REPLY,
    ProposeMaxMemory,
    Request,
    SetMaxMemory,
    SetMaxWork,
    Transaction,
    encode_reply,
)
from quorate.kv.user_changes import DeleteUsers, SetAdmin, SetUser, UserChange, apply_change
from quorate.kv.users import ANONYMOUS, FIRST_USERS, USERS_LEVEL, Users
from quorate.kv.work import ENTRY_STEPS, WORK_LEVEL
from quorate.kv.writes import as_request, decode_write


class KeyValueMachine:
    """Executes commands.

    Args:
        max_value_bytes: the longest value that is accepted. All servers of a cluster have to begin
            with equal limits; later the limit comes with a snapshot. Level 2 raises the default one
            to `LARGEST_VALUE_BYTES`.

    Attributes:
        users: as of the last entry; read-only.
        entry_steps: the work of the present entry so far; read-only.
        is_entry_spent: see `LeveledMachine`; read-only.
        script_notes: what scripts have left for the node.
    """

    def __init__(self, max_value_bytes: int = DEFAULT_MAX_VALUE_BYTES) -> None:
        self.dropped_reply = DROPPED_REPLY
        self._keyspace = Keyspace(max_value_bytes)
        self.script_notes = self._keyspace.scripts.notes
        self._level = 1
        self._position = 0  # of the last command in its entry
        self.entry_steps = 0
        self.is_entry_spent = False
        self._queries = 0
        self._date_ms = 0
        self._call = Call(self._keyspace)
        self._set_users(FIRST_USERS)
        self._noted_counts: dict[int, tuple[int, int, int]] = {}
        self._note_figures()

    # ------------------------------------------------------------------ entries

    def enter(self, *, index: int, date_ms: int, level: int) -> None:
        """Begins with the next entry of the log; see `LeveledMachine`."""
        self._note_figures()
        if level > 1:
            if level != self._level:
                self._level = self._call.level = level
                if self._keyspace.max_value_bytes == DEFAULT_MAX_VALUE_BYTES:
                    self._keyspace.max_value_bytes = LARGEST_VALUE_BYTES
            self._call.index = self._keyspace.clock.index = index
            self._position = self.entry_steps = 0
            self.is_entry_spent = False
            self._date_ms = date_ms
            self._keyspace.enter(date_ms)

    def set_date(self, date_ms: int) -> None:
        """Takes in the present date for reads."""
        self._date_ms = date_ms

    @property
    def next_deadline_ms(self) -> int | None:
        """When an entry is needed, because a key expires; None if none does."""
        return self._keyspace.next_deadline_ms

    def apply(self, command: bytes) -> bytes:
        """Executes an encoded command and returns its encoded reply. Never raises.

        A command that fails changes nothing. Bytes that are not a command also get a reply, equal
        on all servers.
        """
        keyspace = self._keyspace
        try:
            decoded = decode_write(command)
        except (msgspec.DecodeError, UnicodeDecodeError):
            return level1.MALFORMED  # not the decoder's text, which may differ between its versions
        if (
            isinstance(decoded, level1.Put)
            and self._trusts_anonymous
            and not keyspace.max_memory
            and len(decoded.value) <= keyspace.max_value_bytes
        ):
            # By far the most frequent: this saves a call.
            keyspace.databases[0].set(decoded.key, decoded.value)
            return OK_REPLY
        try:
            if isinstance(decoded, Request):
                return self._execute(decoded)
            if isinstance(decoded, Transaction):
                return self._execute_transaction(decoded)
            if isinstance(decoded, (SetUser, DeleteUsers, SetAdmin)):
                return self._change_users(decoded)
            if isinstance(decoded, (SetMaxMemory, SetMaxWork)):
                return self._change_setting(decoded)
            if isinstance(decoded, ProposeMaxMemory):
                return self._take_default_max_memory(decoded.size)
            if self._trusts_anonymous and not keyspace.max_memory:
                return level1.apply(decoded, keyspace)
            return self._execute(as_request(decoded))
        except CommandError as error:
            return encode_reply(ErrorReply(error.code, error.text))

    def _change_users(self, change: UserChange) -> bytes:
        if self._level < USERS_LEVEL:
            return level1.MALFORMED
        users, reply = apply_change(self.users, change)
        if users != self.users:
            self._set_users(msgspec.structs.replace(users, index=self._call.index))
        return encode_reply(reply)

    def _change_setting(self, change: SetMaxMemory | SetMaxWork) -> bytes:
        if self._level < (WORK_LEVEL if isinstance(change, SetMaxWork) else COLLECTIONS_LEVEL):
            return level1.MALFORMED
        self.users.find(change.user).require("config|set", categories_of("admin"), b"", [])
        if isinstance(change, SetMaxWork):
            self._keyspace.max_work_ms = change.time_ms
        else:
            self._keyspace.max_memory = change.size
            self._keyspace.is_max_memory_chosen = self._level >= WORK_LEVEL
        return OK_REPLY

    @property
    def takes_default_max_memory(self) -> bool:
        """Whether a `ProposeMaxMemory` would take effect."""
        keyspace = self._keyspace
        is_chosen = keyspace.is_max_memory_chosen or keyspace.max_memory > 0
        return self._level >= WORK_LEVEL and not is_chosen

    def _take_default_max_memory(self, size: int) -> bytes:
        if self._level < WORK_LEVEL:
            return level1.MALFORMED
        if not self.takes_default_max_memory:
            return encode_reply(0)
        self._keyspace.max_memory, self._keyspace.is_max_memory_chosen = size, True
        return encode_reply(1)

    def _check_memory(self, command: Command) -> None:
        if "denyoom" in command.flags and self._keyspace.is_full:
            raise out_of_memory()

    def _set_users(self, users: Users) -> None:
        self.users = users
        self._unrestricted = users.unrestricted
        self._trusts_anonymous = ANONYMOUS in self._unrestricted

    def _must_check(self, user: str) -> bool:
        return user not in self._unrestricted and self._level >= USERS_LEVEL

    def _begin(self, database: int) -> Call:
        """Prepares the execution of the next command in the present entry."""
        call = self._call
        call.database = self._keyspace.databases[database]
        call.time_ms = self._keyspace.clock.now_ms
        call.max_reply_bytes = transactions.MAX_REPLY_BYTES
        call.position = self._position = self._position + 1
        return call

    def _execute_transaction(self, transaction: Transaction) -> bytes:
        if self._level == 1 or not transactions.is_valid(transaction, self._keyspace, self._level):
            return level1.MALFORMED
        self._call.check_permission = None
        if self._must_check(transaction.user):
            user = self.users.find(transaction.user)
            transactions.check(transaction, user)
            self._call.check_permission = user.check
        if self._keyspace.max_memory:
            for _, words in transaction.calls:
                self._check_memory(transactions.TRANSACTED[words[0]])
        self._call.steps = 0
        if transactions.is_outdated(transaction, self._keyspace):
            return encode_reply(NULL_ARRAY)
        budget = transactions.Budget()
        replies: list[Reply] = [
            transactions.execute(self._begin(database), words, budget)
            for database, words in transaction.calls
        ]
        self._count_steps()
        return encode_reply(replies)

    def _execute(self, request: Request) -> bytes:
        words = request.words
        command = COMMANDS.get(words[0]) if words else None
        if command is None or command.level > self._level or self._level == 1:
            return level1.MALFORMED
        try:
            call = self._begin(request.database)
        except IndexError:
            return level1.MALFORMED
        call.check_permission = None
        if self._must_check(request.user):
            call.check_permission = check = self.users.find(request.user).check
            check(command, words)
        if self._keyspace.max_memory:
            self._check_memory(command)
        call.steps = 0
        if command.level >= COLLECTIONS_LEVEL:
            call.max_reply_bytes = LARGEST_VALUE_BYTES
        try:
            reply = command.execute(call, words)
        finally:
            self._count_steps()
        return OK_REPLY if reply is OK else encode_reply(reply)

    def _count_steps(self) -> None:
        """Adds the work of the last command or transaction to that of its entry."""
        self.entry_steps += self._call.steps
        self.is_entry_spent = self.entry_steps >= ENTRY_STEPS and self._level >= COLLECTIONS_LEVEL

    def query(self, query: Query) -> Reply:
        """Executes a read."""
        call = self._call
        call.database = self._keyspace.databases[query.database]
        call.time_ms = self._date_ms
        call.max_reply_bytes = query.max_reply_bytes
        call.steps = 0
        self._queries -= 1
        call.position = self._queries  # reads between two entries get random numbers of their own
        user = query.user
        try:
            if user is not None and self._must_check(user):
                self.users.find(user).check(query.command, query.words)
            return query.command.execute(call, query.words)
        except CommandError as error:
            return ErrorReply(error.code, error.text)

    def figures(self, *, is_entry_open: bool) -> Figures:
        """Describes the data. Unlike a query, it may be called while an entry or a read is paused.

        Args:
            is_entry_open: whether an entry is paused; then they are those before that entry.
        """
        keyspace = self._keyspace
        if is_entry_open:
            counts = [self._noted_counts.get(number, (0, 0, 0)) for number in range(DATABASES)]
            return Figures(counts, *self._noted_totals)
        counts = [database.counts() for database in keyspace.databases]
        return Figures(counts, keyspace.size, keyspace.max_memory, keyspace.max_work_ms)

    def _note_figures(self) -> None:
        keyspace = self._keyspace
        self._noted_totals = keyspace.size, keyspace.max_memory, keyspace.max_work_ms
        self._noted_counts.clear()
        for number, database in enumerate(keyspace.databases):
            if database.size:
                self._noted_counts[number] = database.quick_counts()

    @property
    def expired_keys(self) -> int:
        """How many expired keys this object has freed."""
        return self._keyspace.expired_keys

    @property
    def last_steps(self) -> int:
        """How much work the last read has done on collections."""
        return self._call.steps

    # ------------------------------------------------------------------ the whole state

    def snapshot(self) -> Iterator[bytes]:
        """Returns the whole present state in sections, while the machine goes on."""
        if self._level == 1:
            return level1.snapshot(self._keyspace)
        return sections.snapshot(self._keyspace, self.users)

    def restore(self, section: bytes) -> None:
        """Adds one section of a snapshot to a new machine; `enter` has told the level.

        Raises:
            MalformedError: the bytes are not a section. Nothing was added.
        """
        if self._level == 1:
            level1.restore(section, self._keyspace)
        elif (users := sections.restore(section, self._keyspace)) is not None:
            self._set_users(users)

    def free(self) -> bool:
        """Frees some memory of what was removed. Returns whether there is more."""
        return self._keyspace.free()

    def dismantle(self) -> Iterator[None]:
        """Frees the keys, some with each step. The machine cannot be used afterwards."""
        self._keyspace.clear()
        while self._keyspace.free():
            yield

    def digest(self) -> bytes:
        """Returns a checksum of the whole state. Equal machines have equal checksums."""
        if self._level == 1:
            return level1.digest(self._keyspace)
        return sections.digest(self._keyspace, self.users)
