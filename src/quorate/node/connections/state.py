"""The state that commands set on a connection, such as its login, database and transaction.

This state lasts until `RESET` or until the connection closes.

Applications pipeline commands and read the replies later. If a command that would change this state
is rejected, the commands behind it must not run in the wrong context: in database 0 instead of the
requested one, or in a transaction without its `WATCH`. So they are rejected too, until the client
selects a valid database or ends the transaction. The `Authorizer` never denies `MULTI` itself.
"""

from typing import NamedTuple

from quorate.kv.acl.users import ANONYMOUS, DEFAULT_ID, DEFAULT_NAME
from quorate.kv.errors import RefusedError
from quorate.node.connections.long_requests import ParseTask
from quorate.node.connections.transactions import TransactionState
from quorate.protocol.integers import matches_integer
from quorate.wire.resp_reply import RespVersion

ALL_REQUESTS = -1
"""The value of `muted_requests` that mutes the current request and all later ones."""


class Login:
    """The credentials that a client logged in with, and how far they have been verified."""

    def __init__(self, user: str, name: bytes, password: bytes) -> None:
        self.user = user
        """The id of the user."""
        self.name = name
        self.password = password
        """Kept to check the login again, and to relay commands to other members."""
        self.is_final = False
        """Whether the login survives password changes, as in Redis.

        False before the login is confirmed, and for `default` while that user accepts any password.
        """
        self.is_confirmed = False
        """Whether the login was checked after a read index."""
        self.is_wrong = False
        """Whether the login is invalid according to the users that this node knows.

        An unconfirmed login may become valid again when the node catches up.
        """


class SyncGoal:
    """What a `WAITAOF` waits for."""

    def __init__(self, request_number: int, deadline: int) -> None:
        self.request_number = request_number
        self.deadline = deadline
        self.index: int | None = None
        """The log index that this node must fsync; None until a read index has arrived."""


class ConnectionState:
    """A connection's state. Each new connection and each `RESET` creates a fresh instance."""

    def __init__(self) -> None:
        self.protocol: RespVersion = 2
        self.name = b""
        self.library = b""
        """The name of the client's library, as the client reports it."""
        self.library_version = b""
        self.muted_requests = 0
        """How many requests get no reply, starting with the current one."""
        self.transactions = TransactionState()
        self.database: int | None = 0
        """The number of the selected database; None after a rejected `SELECT`."""
        self._last_database = 0
        self.select_error = ""
        """Why `database` is None, if it is because the client may not select a database."""
        self.login: Login | None = None
        self.user: str = ANONYMOUS
        """The user id that requests carry; `ANONYMOUS` until a login is confirmed."""
        self.is_trusted = False
        """Whether this node can skip its permission check for the client's data commands."""
        self.is_monitor = False
        self.is_subscribed = False
        """Whether the client has a confirmed subscription."""
        self.subscriptions: dict[bytes, int] | None = None
        """The number of subscriptions, by kind of topic; None until the client subscribes."""
        self.touches = True
        """Whether its reads protect keys from eviction; see `CLIENT NO-TOUCH`."""
        self.tracker: Tracker | None = None
        self.parse_task: ParseTask | None = None
        """The task that parses the current request, if the request is long."""
        self.sync_goal: SyncGoal | None = None
        """The goal of the last `WAITAOF` that had to wait."""

    def deselect(self, select_error: str = "") -> None:
        """Rejects commands on keys until the next `SELECT`, since the database may be wrong."""
        if self.database is not None:
            self._last_database = self.database
        self.database, self.select_error = None, select_error

    def note_rejection(self, arguments: list[bytes], error: RefusedError) -> None:
        """Fails the later commands that rely on a rejected one, whatever the reason was."""
        name, transactions = arguments[0].upper(), self.transactions
        if transactions.queue is not None:
            if name in {b"DISCARD", b"EXEC"}:
                transactions.abort()
        elif name == b"SELECT" and len(arguments) > 1 and matches_integer(arguments[1]):
            self.deselect("" if error.code == "ERR" else str(error))
            if int(arguments[1]) == self._last_database:  # needs no permission
                self.database = self._last_database
        elif name == b"WATCH" and len(arguments) > 1 and error.code != "NOAUTH":
            transactions.has_lost_watch = True  # after `NOAUTH`, clients log in and watch again

    def log_in(self, login: Login) -> None:
        """Sets a login that is not confirmed yet."""
        self.login, self.user, self.is_trusted = login, ANONYMOUS, False

    def keep_login(self) -> None:
        """Lets the client stay logged in when `default` gets its first password."""
        login = self.login or Login(DEFAULT_ID, DEFAULT_NAME, b"")
        login.is_final = login.is_confirmed = True
        self.login, self.user = login, login.user

    @property
    def is_revoked(self) -> bool:
        """Whether the login is permanently invalid, so that the connection ends."""
        return self.login is not None and self.login.is_confirmed and self.login.is_wrong

    @property
    def user_name(self) -> bytes:
        return DEFAULT_NAME if self.login is None else self.login.name


class AuthState:
    """The `Authorizer`'s state for one connection. It survives `RESET`.

    Requests are identified by `Connection.request_number`. A read index is valid only for the
    requests that had already arrived when the node asked for it.
    """

    def __init__(self) -> None:
        self.asked_for = 0
        """The last request covered by the most recently requested read index."""
        self.asked_at = 0
        self.present_for = 0
        """The last request for which the node's users are known to be current."""
        self.counted_keys_for = 0
        """The last `INFO` that has needed a read index for its count of keys."""
        self.has_changed_users = False
        """Whether the last admitted request is a change of the users."""
        self.login_since: int | None = None
        """When the pending login began to wait because of earlier failed logins."""
        self.due_login = 0
        """The number of the login request that has waited long enough."""
        self.refusals = 0

    def forget_read_index(self) -> None:
        """Makes the next request that needs current users or settings get a new read index."""
        self.asked_for = self.present_for = 0


class TrackingOptions(NamedTuple):
    """The options of `CLIENT TRACKING ON`, without the prefixes."""

    redirect: int = 0
    """The id of the connection that gets the invalidations; 0 for the tracker's own."""
    is_broadcast: bool = False
    """`BCAST`: changes are reported by prefix, whatever the client has read."""
    is_opt_in: bool = False
    """`OPTIN`: only reads after `CLIENT CACHING YES` are tracked."""
    is_opt_out: bool = False
    """`OPTOUT`: reads after `CLIENT CACHING NO` are not tracked."""
    skips_own_writes: bool = False
    """`NOLOOP`: the client gets no invalidations for its own writes."""


class Tracker:
    """A connection's tracking state, from `CLIENT TRACKING ON` until `OFF`, `RESET` or close."""

    def __init__(self, tracker_id: int, connection_id: int) -> None:
        self.id = tracker_id
        """Identifies the tracker in the key table and in events; positive, never reused."""
        self.connection_id = connection_id
        self.options = TrackingOptions()
        self.prefixes: set[bytes] = set()
        self.has_caching = False
        """Whether `CLIENT CACHING` applies to the current command or transaction."""
        self.is_redirect_broken = False
        """Whether an invalidation has found `options.redirect` closed."""
        self._keeps_caching = False

    @property
    def tracks_reads(self) -> bool:
        """Whether the keys that the current command reads are tracked."""
        options = self.options
        if options.is_opt_in:
            return self.has_caching
        return not options.is_broadcast and not (options.is_opt_out and self.has_caching)

    def keep_caching(self) -> None:
        """Keeps `has_caching` set after this command, as Redis does for any `CLIENT` command."""
        self._keeps_caching = True

    def end_command(self, *, is_in_transaction: bool) -> None:
        if not (self._keeps_caching or is_in_transaction):
            self.has_caching = False
        self._keeps_caching = False
