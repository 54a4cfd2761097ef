"""Tracks the current ACL users, and which of them need a permission check at execution time."""

from quorate.kv.acl.permissions import Permissions
from quorate.kv.acl.users import ANONYMOUS, FIRST_USERS, NoLoginError, Users, UsersChanged
from quorate.kv.data.events.stream import EventStream
from quorate.protocol.levels import Since


class UserTable:
    """Holds the current `Users`, and read-only copies of fields for faster compiled access."""

    def __init__(self, events: EventStream) -> None:
        self._events = events
        self.replace(FIRST_USERS)

    def replace(self, users: Users) -> None:
        self.users = users
        self._by_id = users.by_id
        self._unrestricted = users.unrestricted
        self._limited_in_channels = users.limited_in_channels
        self.trusts_anonymous = ANONYMOUS in self._unrestricted
        """Whether clients without a login may run all commands on all keys."""
        self._events.add(UsersChanged(users))

    def permissions(self, user: str) -> Permissions:
        """Returns the permissions of the user with this id, or raises `NoLoginError`."""
        found = self._by_id.get(user)
        if found is None:
            raise NoLoginError
        return found.permissions

    def must_check(self, user: str, level: int) -> bool:
        """Whether the user with this id might be denied some command or key."""
        return user not in self._unrestricted and level >= Since.USERS

    def must_check_channels(self, user: str, level: int) -> bool:
        """Whether the user may use all commands and keys, but might be denied some channel."""
        return user in self._limited_in_channels and level >= Since.MESSAGES
