"""What the guard remembers of one connection. Unlike `ConnectionState`, it outlasts `RESET`."""


class AuthState:
    """Requests are named by their number in the connection (`Connection.request_number`).

    A read index counts only for the requests that had arrived when the node asked for it.

    Attributes:
        asked_for: the last request for which the node has asked for the present users.
        asked_at: when it began to ask for them.
        present_for: the last request for which it has them.
        has_changed_users: whether the last admitted request is a change of the users.
        login_since: since when the next request, a login, has waited after failed ones.
        due_login: the request, a login, that has waited long enough.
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
