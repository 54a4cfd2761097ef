"""What earlier commands of a connection mean for later ones, until `RESET` or its end.

Programs send several commands together and read the replies later. If a command that would change
this state is refused, later commands must not take effect where they were not meant to: in database
0 instead of the requested one, or one by one instead of as a transaction. So the later commands are
refused, until the client ends that state.
"""

from typing import NamedTuple

from quorate.kv.acl.users import ANONYMOUS, DEFAULT_ID, DEFAULT_NAME
from quorate.node.connections.long_requests import RequestJob
from quorate.node.connections.transactions import TransactionState
from quorate.wire.resp_reply import RespVersion

ALL_REQUESTS = -1
"""The value of `muted_requests` that mutes the current request and all later ones."""


class Login:
    """What a client has logged in with."""

    def __init__(self, user: str, name: bytes, password: bytes) -> None:
        self.user = user
        """The id of the user."""
        self.name = name
        self.password = password
        """Kept to check the login again, and to relay commands to other members."""
        self.is_final = False
        """Whether it survives changes of the password, as in Redis. False before it is confirmed,
        and for `default` while that user accepts any password."""
        self.is_confirmed = False
        """Whether it was checked after a read index."""
        self.is_wrong = False
        """Whether the known users reject it. An unconfirmed login may become valid again when the
        node catches up."""


class SyncGoal:
    """What a `WAITAOF` waits for."""

    def __init__(self, request_number: int, deadline: int) -> None:
        self.request_number = request_number
        self.deadline = deadline
        self.index: int | None = None
        """The entry that this node has to sync; None until a read index has arrived."""


class ConnectionState:
    """The state of a connection, as it is at first and after `RESET`."""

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
        """The number of the selected database; None after selecting one that does not exist."""
        self.login: Login | None = None
        self.user: str = ANONYMOUS
        """The id that requests carry; `ANONYMOUS` until a login is confirmed."""
        self.is_trusted = False
        """Whether commands on the data are known to need no check by this node."""
        self.is_monitor = False
        self.is_subscribed = False
        """Whether it has a confirmed subscription."""
        self.subscriptions: dict[bytes, int] | None = None
        """How many it has, by kind of topic; None until it subscribes."""
        self.touches = True
        """Whether its reads protect keys from eviction; see `CLIENT NO-TOUCH`."""
        self.tracker: Tracker | None = None
        self.job: RequestJob | None = None
        """Handles the current request, if that is long."""
        self.sync_goal: SyncGoal | None = None
        """That of the last `WAITAOF` which has waited."""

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
    """What the `Authorizer` remembers of a connection. It outlasts `RESET`.

    Requests are named by their number in the connection (`Connection.request_number`). A read index
    counts only for the requests that had arrived when the node asked for it.
    """

    def __init__(self) -> None:
        self.asked_for = 0
        """The last request for which the node has asked for the present users."""
        self.asked_at = 0
        self.present_for = 0
        """The last request for which the node has the present users."""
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
        """Lets the next request that needs the present users or settings ask for them again."""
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
    """`NOLOOP`."""


class Tracker:
    """A connection from `CLIENT TRACKING ON` until `OFF`, `RESET` or its end."""

    def __init__(self, tracker_id: int, connection_id: int) -> None:
        self.id = tracker_id
        """Names it in the table of keys and in the machine's events; positive, never reused."""
        self.connection_id = connection_id
        self.options = TrackingOptions()
        self.prefixes: set[bytes] = set()
        self.has_caching = False
        """Whether `CLIENT CACHING` holds for the present command or transaction."""
        self.is_redirect_broken = False
        """Whether an invalidation has found `options.redirect` closed."""
        self._keeps_caching = False

    @property
    def tracks_reads(self) -> bool:
        """Whether the keys that the present command reads are tracked."""
        options = self.options
        if options.is_opt_in:
            return self.has_caching
        return not options.is_broadcast and not (options.is_opt_out and self.has_caching)

    def keep_caching(self) -> None:
        """Lets `has_caching` outlast the present command, as Redis does for all of `CLIENT`."""
        self._keeps_caching = True

    def end_command(self, *, is_in_transaction: bool) -> None:
        if not (self._keeps_caching or is_in_transaction):
            self.has_caching = False
        self._keeps_caching = False
