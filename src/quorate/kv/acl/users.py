"""ACL users and their authentication. The users are part of the replicated state.

Requests identify their user by an id that is never reused. This keeps a deleted user's commands
from running with the rights of a new user of the same name.

All objects here are immutable (`user_changes` creates new ones), so a snapshot need not copy them.
"""

import hashlib
import hmac
from functools import cached_property
from typing import Final

import msgspec

from quorate.kv.acl.permissions import Permissions
from quorate.kv.acl.selectors import EVERYTHING, Selector
from quorate.kv.data.events.records import StateChange
from quorate.kv.data.feeds import FeedTable
from quorate.kv.definitions.definition import Definition
from quorate.kv.errors import RefusedError

DEFAULT_NAME = b"default"
DEFAULT_ID: Final = "0"
ANONYMOUS: Final = ""
"""The id of a client that has not logged in. It acts as `default` if that needs no password."""

_NO_HASH = bytes(64)


def hash_password(password: bytes) -> bytes:
    """Returns the hexadecimal SHA-256, as Redis does, so that users can be copied from Redis."""
    return hashlib.sha256(password).hexdigest().encode()


class NoLoginError(RefusedError):
    """The client has to log in first."""

    def __init__(self) -> None:
        super().__init__("Authentication required.", code="NOAUTH")


class User(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, dict=True):
    """A user. With the defaults, it can neither log in nor run a command."""

    id: str
    """The user's number, in the string form that requests carry."""
    name: bytes
    is_enabled: bool = False
    passwords: tuple[bytes, ...] | None = ()
    """The password hashes; None if any password is accepted."""
    selectors: tuple[Selector, ...] = (Selector(),)
    """A call is allowed if a single selector allows its command and all its keys.

    Rules outside parentheses modify the first selector.
    """
    sanitizes: bool = True
    """Redis's `sanitize-payload` flag. It is displayed, but has no effect."""

    @cached_property
    def permissions(self) -> Permissions:
        return Permissions(self.name, self.selectors)

    def check(self, command: Definition, arguments: list[bytes], feeds: FeedTable) -> None:
        """Raises `DeniedError` unless a call that this node has received is allowed."""
        self.permissions.check(command, arguments, feeds)

    @property
    def has_all_channels(self) -> bool:
        return any(selector.channels is None for selector in self.selectors)


_DEFAULT = User(DEFAULT_ID, DEFAULT_NAME, is_enabled=True, passwords=None, selectors=(EVERYTHING,))


class Users(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, dict=True):
    """All users. At first there is only `default`, with all permissions and no password."""

    default: User = _DEFAULT
    """The user that cannot be deleted."""
    others: tuple[User, ...] = ()
    """All other users, sorted by name."""
    last_id: int = 0
    """The id of the newest user."""
    index: int = 0
    """The index of the entry that last changed the users; 0 if none has."""

    @property
    def is_open(self) -> bool:
        """Whether clients need no login."""
        return self.default.is_enabled and self.default.passwords is None

    @cached_property
    def by_name(self) -> dict[bytes, User]:
        return {user.name: user for user in (self.default, *self.others)}

    @cached_property
    def by_id(self) -> dict[str, User]:
        """The users by id. It includes `ANONYMOUS` if clients need no login."""
        anonymous = {ANONYMOUS: self.default} if self.is_open else {}
        return {user.id: user for user in self.by_name.values()} | anonymous

    @cached_property
    def unrestricted(self) -> set[str]:
        """The ids of users who may use all commands and keys, so only channels need checking."""
        return {
            user_id
            for user_id, user in self.by_id.items()
            if any(
                each.commands == EVERYTHING.commands and each.keys is None
                for each in user.selectors
            )
        }

    @cached_property
    def limited_in_channels(self) -> set[str]:
        """The ids in `unrestricted` that may not use all channels with all commands."""
        return {
            user_id
            for user_id in self.unrestricted
            if not any(
                each.commands == EVERYTHING.commands and each.channels is None
                for each in self.by_id[user_id].selectors
            )
        }

    def find(self, user_id: str) -> User:
        """Returns a user, or raises `NoLoginError` if it was deleted or a login is needed."""
        user = self.by_id.get(user_id)
        if user is None:
            raise NoLoginError
        return user

    def authenticate(self, name: bytes, password: bytes) -> User | None:
        """Returns the user if it may log in with this password.

        The password is hashed and compared with every hash in full, even if there is no such user.
        """
        given, user = hash_password(password), self.by_name.get(name)
        hashes = () if user is None else user.passwords
        matches = sum(hmac.compare_digest(given, each) for each in hashes or (_NO_HASH,))
        return (
            user if user is not None and user.is_enabled and (matches or hashes is None) else None
        )


FIRST_USERS = Users()


class UsersChanged(StateChange, frozen=True):
    """An entry or a snapshot has replaced the users."""

    users: Users


# Several modules decode this class, so analyse it under this module's import lock.
msgspec.msgpack.Decoder(Users)
