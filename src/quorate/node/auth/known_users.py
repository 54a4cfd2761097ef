"""The users as one node knows them, and the password that it gives the administrator.

A node that was started with a password never leaves the cluster open. While `default` needs no
password, the node acts as if it had this one, and proposes to set it. Before level 4 it cannot
propose that, so each node has only its own. That also holds for an embedded node at any
level, since a program's state machine keeps no users.
"""

from quorate.kv.acl.user_changes import SetAdmin, apply_change
from quorate.kv.acl.users import FIRST_USERS, Users, hash_password


class KnownUsers:
    """Follows the replicated users.

    Args:
        saved: what the node knew before its start. It holds until the log is applied that far.
        admin_password: the password that the node was started with.
        resets_admin: whether `default` gets that password in any case, with all permissions.
        proposes: whether the state machine keeps users.

    Attributes:
        users: logins and commands are checked against these; read-only.
        admin_change: what the node has to propose, if anything; read-only.
        has_admin_password: whether the node was started with a password.
    """

    def __init__(
        self,
        saved: Users | None = None,
        admin_password: bytes | None = None,
        *,
        resets_admin: bool = False,
        proposes: bool = True,
    ) -> None:
        self._reported: Users | None = None
        self._replicated = saved or FIRST_USERS
        self._saved_index = self._replicated.index
        self._admin_hash = hash_password(admin_password or b"")
        self.has_admin_password = admin_password is not None
        self._resets_admin = resets_admin
        self._proposes = proposes
        self.admin_change: SetAdmin | None = None
        self.users = self._replicated
        self._add_admin()

    @property
    def is_settled(self) -> bool:
        """Whether there is nothing to refresh or to propose."""
        return self._reported is None and self.admin_change is None

    def report(self, users: Users) -> None:
        """Notes the users of a `UsersChanged`. They take effect at the next `refresh`."""
        self._reported = users

    def refresh(self, last_applied: int) -> Users | None:
        """Adopts the last report; returns the users to save, if they changed."""
        users = self._reported
        if users is None or last_applied < self._saved_index:
            return None
        before, self._replicated, self._reported = self._replicated, users, None
        if users == before:
            return None
        self._add_admin()
        return users

    def mark_caught_up(self) -> None:
        """Prefers the replicated users. After `quorate recover`, the saved ones may be newer."""
        self._saved_index = 0

    def mark_admin_set(self) -> None:
        """Notes that `admin_change` was executed."""
        self._resets_admin = False
        self._add_admin()

    def _add_admin(self) -> None:
        self.users, self.admin_change = self._replicated, None
        if self.has_admin_password and (self._resets_admin or self.users.is_open):
            change = SetAdmin(self._admin_hash, self._resets_admin)
            self.admin_change = change if self._proposes else None
            self.users, _ = apply_change(self.users, change)
