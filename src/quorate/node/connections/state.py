"""What earlier commands of a connection mean for later ones, until `RESET` or its end.

Programs send several commands together and read the replies later. If a command that would change
this state is refused, later commands must not take effect where they were not meant to: in database
0 instead of the requested one, or one by one instead of as a transaction. So the later commands are
refused, until the client ends that state.
"""

from quorate.kv.acl.users import ANONYMOUS, DEFAULT_ID, DEFAULT_NAME
from quorate.node.connections.long_requests import RequestJob
from quorate.node.connections.tracker import Tracker
from quorate.node.connections.transactions import TransactionState
from quorate.wire.resp_reply import RespVersion

ALL_REQUESTS = -1
"""The value of `muted_requests` that mutes the current request and all later ones."""


class Login:
    """What a client has logged in with.

    Attributes:
        user: the id of the user.
        name: the name of the user.
        password: kept to check the login again, and to relay commands to other members.
        is_final: whether it survives changes of the password, as in Redis. False before it is
            confirmed, and for `default` while that user accepts any password.
        is_confirmed: whether it was checked after a read index.
        is_wrong: whether the known users reject it. An unconfirmed login may become valid again
            when the node catches up.
    """

    def __init__(self, user: str, name: bytes, password: bytes) -> None:
        self.user = user
        self.name = name
        self.password = password
        self.is_final = False
        self.is_confirmed = False
        self.is_wrong = False


class SyncGoal:
    """What a `WAITAOF` waits for.

    Attributes:
        request_number: identifies the call among the requests of its connection.
        deadline: when it is answered at the latest.
        index: the entry that this node has to sync; None until a read index has arrived.
    """

    def __init__(self, request_number: int, deadline: int) -> None:
        self.request_number = request_number
        self.deadline = deadline
        self.index: int | None = None


class ConnectionState:
    """The state of a connection, as it is at first and after `RESET`.

    Attributes:
        protocol: the RESP version of the replies, 2 or 3.
        name: set by the client.
        library: the name of the client's library, as the client reports it.
        library_version: the version of that library.
        muted_requests: how many requests get no reply, starting with the current one.
        transactions: the open transaction and the watched keys.
        database: the number of the selected database; None after selecting one that does not exist.
        login: None until the client logs in.
        user: the id that requests carry; `ANONYMOUS` until a login is confirmed.
        is_trusted: whether commands on the data are known to need no check by this node.
        is_monitor: whether the client has sent `MONITOR`.
        is_subscribed: whether it has a confirmed subscription.
        subscriptions: how many it has, by kind of topic; None until it subscribes.
        touches: whether its reads protect keys from eviction; see `CLIENT NO-TOUCH`.
        tracker: None unless `CLIENT TRACKING` is on.
        job: handles the current request, if that is long.
        sync_goal: that of the last `WAITAOF` which has waited.
    """

    def __init__(self) -> None:
        self.protocol: RespVersion = 2
        self.name = b""
        self.library = b""
        self.library_version = b""
        self.muted_requests = 0
        self.transactions = TransactionState()
        self.database: int | None = 0
        self.login: Login | None = None
        self.user: str = ANONYMOUS
        self.is_trusted = False
        self.is_monitor = False
        self.is_subscribed = False
        self.subscriptions: dict[bytes, int] | None = None
        self.touches = True
        self.tracker: Tracker | None = None
        self.job: RequestJob | None = None
        self.sync_goal: SyncGoal | None = None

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

    Attributes:
        asked_for: the last request for which the node has asked for the present users.
        asked_at: when it began to ask for them.
        present_for: the last request for which the node has the present users.
        has_changed_users: whether the last admitted request is a change of the users.
        login_since: when the pending login began to wait because of earlier failed logins.
        due_login: the number of the login request that has waited long enough.
        refusals: how many requests were refused.
    """

    def __init__(self) -> None:
        self.asked_for = 0
        self.asked_at = 0
        self.present_for = 0
        self.has_changed_users = False
        self.login_since: int | None = None
        self.due_login = 0
        self.refusals = 0

    def forget_read_index(self) -> None:
        """Lets the next request that needs the present users or settings ask for them again."""
        self.asked_for = self.present_for = 0
