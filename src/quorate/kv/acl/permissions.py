"""Checks a user's calls against the user's selectors.

Every node checks every command of every script, so the usual case has a fast path: the first
selector allows the command whatever its arguments, and allows reading and writing either all keys
or a prefix of each key. The fast path never denies a call. Whatever it does not recognize goes to
`check_fully`, which defines the rules and produces all denials.

Redis's rules let some calls reveal values that the user may not read. Two more rules prevent that:
`Definition.reveals` and `Selector.allows_feed`. They apply to every call that a node receives, and
to log entries since level 11.
"""

from collections.abc import Sequence
from typing import Final

from quorate.kv.acl.selectors import DeniedError, Selector
from quorate.kv.data.feeds import NO_FEEDS, FeedTable
from quorate.kv.definitions.access import ANY, READ, READ_ALL, WRITE, UsedKeys
from quorate.kv.definitions.definition import Definition
from quorate.protocol.levels import Since
from quorate.slices import pause_point

_KEYS_PER_PAUSE: Final = 64
_MAX_FAST_ARGUMENTS: Final = 256
"""The fast path cannot pause, so it does not look at the keys of longer calls."""


class Permissions:
    """The permission checks of one `User`. A user is immutable, so no cached decision expires."""

    def __init__(self, name: bytes, selectors: tuple[Selector, ...]) -> None:
        self._name = name
        self._selectors = selectors
        self._first = selectors[0] if selectors else Selector()
        self._has_all_keys = self._first.keys is None
        self._prefixes = self._first.writable_prefixes()
        self._depends_only_on_keys: dict[Definition, bool] = {}

    def check(
        self,
        command: Definition,
        arguments: list[bytes],
        feeds: FeedTable,
        level: int | None = None,
    ) -> None:
        """Raises `DeniedError` unless the call is allowed. Pass `level` when applying an entry."""
        if not self.is_plainly_allowed(command, arguments):
            self.check_fully(command, arguments, feeds, level)

    def check_channels(
        self,
        command: Definition,
        arguments: list[bytes],
        feeds: FeedTable,
        level: int | None = None,
    ) -> None:
        """Like `check`, for a user who is known to be allowed all commands and keys."""
        if command.channel_right:
            self.check_fully(command, arguments, feeds, level)

    def check_watched(self, key: bytes) -> None:
        """Raises `DeniedError` unless the user may learn whether a key exists or has changed."""
        if not any(selector.allows_key(key, ANY) for selector in self._selectors):
            raise DeniedError(self._name, "watch", key)

    def reads_all_keys(self) -> bool:
        return any(selector.allows_key(b"", READ_ALL) for selector in self._selectors)

    # ------------------------------------------------------------------ the general path

    def check_fully(
        self, command: Definition, arguments: list[bytes], feeds: FeedTable, level: int | None
    ) -> None:
        """Like `check`, without the fast path."""
        name, categories = command.permission(arguments, level)
        used = command.used_channels if command.channel_right else command.used_keys
        keys = used(arguments)
        if level is not None and level < Since.GUARDED_VALUES:
            feeds = NO_FEEDS
        elif command.reveals is not None and keys:
            keys = keys + command.reveals(arguments)
        self.require(name, categories, arguments[1] if len(arguments) > 1 else b"", keys, feeds)

    def require(
        self,
        name: str,
        categories: Sequence[str],
        first_argument: bytes,
        keys: UsedKeys,
        feeds: FeedTable = NO_FEEDS,
    ) -> None:
        """Raises `DeniedError` unless a command of this name is allowed on these keys."""
        furthest = -1
        for selector in self._selectors:
            if selector.allows_command(name, categories, first_argument):
                for position, (key, rights) in enumerate(keys):
                    if position % _KEYS_PER_PAUSE == _KEYS_PER_PAUSE - 1:
                        pause_point()
                    feed = feeds.by_stream.get(key) if rights in (READ, READ | WRITE) else None
                    if not selector.allows_key(key, rights) or (
                        feed is not None and not selector.allows_feed(feed)
                    ):
                        furthest = max(furthest, position)
                        break
                else:
                    return
        if furthest < 0:
            raise DeniedError(self._name, name)
        raise DeniedError(self._name, name, *keys[furthest])

    # ------------------------------------------------------------------ the fast path

    def is_plainly_allowed(self, command: Definition, arguments: list[bytes]) -> bool:
        """Whether the fast path allows a call. If not, the call may still be allowed."""
        depends_only_on_keys = self._depends_only_on_keys.get(command)
        if depends_only_on_keys is None:
            depends_only_on_keys = self._depends_only_on_keys[command] = (
                command.subcommands is None
                and not command.channel_right
                and self._first.allows_every_call(command.rule_name, command.categories)
            )
        if not depends_only_on_keys:
            return False
        if self._has_all_keys:
            return True
        if len(arguments) > _MAX_FAST_ARGUMENTS:
            return False
        if not command.has_key_finder:
            return all(self._has_prefix(key) for key in command.syntax.keys_of(arguments))
        used = command.used_keys(arguments)
        return all(rights != READ_ALL and self._has_prefix(key) for key, rights in used)

    def _has_prefix(self, key: bytes) -> bool:
        return any(key.startswith(prefix) for prefix in self._prefixes)
