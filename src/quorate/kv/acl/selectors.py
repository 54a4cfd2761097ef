"""ACL selectors. A selector lists commands, and the keys and channels they may be used on.

As in Redis, a selector is built from rules such as `+@read`, `-keys` and `%R~cache:*`. Command
rules are stored by name, and the last matching rule wins. A rule for a category therefore also
covers commands that later feature levels add.
"""

import re
from collections.abc import Callable, Sequence
from functools import cached_property

import msgspec
from msgspec.structs import replace

from quorate.kv.data.feed_definition import STREAM_PREFIX, Feed
from quorate.kv.definitions.access import (
    ANY,
    CATEGORIES,
    CHANNEL_NAME,
    CHANNEL_PATTERN,
    MAX_CHANNEL_BYTES,
    READ,
    READ_ALL,
    READ_PREFIX,
    WRITE,
)
from quorate.kv.errors import RefusedError
from quorate.kv.glob import Matcher, compile_pattern, ends_with_star

UNKNOWN_NAME = "Unknown command or category name in ACL"
_SYNTAX = "Syntax error"
_AFTER_ALL = (
    "Adding a pattern after the * pattern (or the 'all{0}' flag) is not valid and does not have "
    "any effect. Try 'reset{0}' to start with an empty list of {1}"
)
_key_rule = re.compile(rb"(?:%(r|w|rw|wr))?~([^\s\0]*)", re.IGNORECASE).fullmatch
_channel_rule = re.compile(rb"&[^\s\0]*").fullmatch
_command_rule = re.compile(rb"[+-][!-~]+").fullmatch
_prefix_pattern = re.compile(rb"[^*?[\\]*\*").fullmatch
_PREFIXES = {READ: b"%R~", WRITE: b"%W~", READ | WRITE: b"~"}
_LONGEST_FIRST_ARGUMENT = 1024

CheckName = Callable[[str], None]
"""Raises `RuleError` if a rule such as `+get` or `-client|kill` names no command."""


class RuleError(ValueError):
    """An ACL rule is invalid. The message is the same as in Redis."""


class DeniedError(RefusedError):
    """A user lacks a permission."""

    def __init__(
        self, user: bytes, command: str, key: bytes | None = None, rights: int = ANY
    ) -> None:
        name = user.decode(errors="replace")
        if key is None:
            self.reason = "command"
            text = f"User {name} has no permissions to run the '{command}' command"
        else:
            self.reason = "channel" if rights >= CHANNEL_NAME else "key"
            text = f"No permissions to access a {self.reason}"
        super().__init__(text, code="NOPERM")
        self.command = command
        self.key = key
        """The denied key or channel; None if the command itself was denied."""


class Selector(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, dict=True):
    """A set of permissions. The default selector allows nothing."""

    commands: tuple[str, ...] = ("-@all",)
    """Rules in lower case; the first is `+@all` or `-@all`."""
    keys: tuple[tuple[bytes, int], ...] | None = ()
    """Key patterns and the rights that each grants; None allows all keys."""
    channels: tuple[bytes, ...] | None = ()
    """The allowed channel patterns; None allows all channels."""

    # ------------------------------------------------------------------ what it allows

    def allows_command(self, name: str, categories: Sequence[str], first_argument: bytes) -> bool:
        """Whether the selector allows this command; see `Command.permission`."""
        return self.allows_every_call(name, categories) or (
            len(first_argument) <= _LONGEST_FIRST_ARGUMENT
            and first_argument.lower() in self._decisions[name][1]
        )

    def allows_every_call(self, name: str, categories: Sequence[str]) -> bool:
        """Whether the selector allows this command with any first argument."""
        if name not in self._decisions:
            self._decisions[name] = self._decide(name, categories)
        return self._decisions[name][0]

    def _decide(self, name: str, categories: Sequence[str]) -> tuple[bool, set[bytes]]:
        """Returns whether a command is allowed, and the first arguments that allow it anyway.

        Those exceptions come from rules such as `+select|0`.
        """
        subjects = {"@all", name, name.partition("|")[0], *(f"@{each}" for each in categories)}
        exceptions: set[bytes] = set()
        for rule in reversed(self.commands):
            if rule[1:] in subjects:
                return rule[0] == "+", exceptions
            if rule.startswith(f"+{name}|"):
                exceptions.add(rule.rpartition("|")[2].encode())
        return False, exceptions

    @cached_property
    def _decisions(self) -> dict[str, tuple[bool, set[bytes]]]:
        return {}

    def allows_key(self, key: bytes, needed: int) -> bool:
        """Whether a single pattern grants all the `needed` rights on a key or channel."""
        if needed >= CHANNEL_NAME:
            return self.allows_channel(key, is_pattern=needed == CHANNEL_PATTERN)
        if needed == READ_ALL:
            return self.keys is None or any(
                pattern == b"*" and rights & READ for pattern, rights in self.keys
            )
        if needed == READ_PREFIX:
            return self.keys is None or any(map(ends_with_star, self._reading_patterns(key)))
        for matches, rights in self._patterns:
            if rights & needed == needed and matches(key):
                return True
        return self.keys is None

    def allows_feed(self, feed: Feed) -> bool:
        """Whether the values in a feed may be read, given that some pattern matches its stream.

        A pattern such as `*:tenant` may match the stream by accident. So either the keys themselves
        must be readable, or the pattern must be meant for feeds.
        """
        return self.allows_key(feed.prefix, READ_PREFIX) or any(
            pattern.startswith(STREAM_PREFIX) for pattern in self._reading_patterns(feed.stream)
        )

    def _reading_patterns(self, key: bytes) -> list[bytes]:
        rules = zip(self.keys or (), self._patterns, strict=True)
        return [text for (text, rights), (matches, _) in rules if rights & READ and matches(key)]

    @cached_property
    def _patterns(self) -> list[tuple[Matcher, int]]:
        return [(compile_pattern(pattern), rights) for pattern, rights in self.keys or ()]

    def writable_prefixes(self) -> list[bytes]:
        """Returns the prefixes of rules such as `~app:*`, which allow reading and writing.

        Rules such as `~q*` are left out, because `allows_feed` limits them.
        """
        return [
            pattern[:-1]
            for pattern, rights in self.keys or ()
            if rights == READ | WRITE
            and _prefix_pattern(pattern)
            and not STREAM_PREFIX.startswith(pattern[:-1])
        ]

    def allows_channel(self, name: bytes, *, is_pattern: bool) -> bool:
        """Whether a channel is allowed. As in Redis, a pattern must equal an allowed pattern."""
        if self.channels is None:
            return True
        if is_pattern:
            return name in self.channels
        return len(name) <= MAX_CHANNEL_BYTES and any(match(name) for match in self._channels)

    @cached_property
    def _channels(self) -> list[Matcher]:
        return [compile_pattern(pattern) for pattern in self.channels or ()]

    # ------------------------------------------------------------------ rules

    def with_rule(self, rule: bytes, check_name: CheckName | None) -> Selector:
        """Returns a selector that has one more rule, or raises `RuleError`."""
        match rule.lower():
            case b"allkeys" | b"~*":
                return replace(self, keys=None)
            case b"resetkeys":
                return replace(self, keys=())
            case b"allchannels" | b"&*":
                return replace(self, channels=None)
            case b"resetchannels":
                return replace(self, channels=())
            case b"allcommands" | b"+@all":
                return replace(self, commands=("+@all",))
            case b"nocommands" | b"-@all":
                return replace(self, commands=("-@all",))
            case _ if rule.startswith((b"~", b"%")):
                return self._with_keys(rule)
            case _ if rule.startswith(b"&"):
                return self._with_channels(rule)
            case _ if rule.startswith((b"+", b"-")):
                return self._with_commands(rule, check_name)
            case _:
                raise RuleError(_SYNTAX)

    def _with_keys(self, rule: bytes) -> Selector:
        if self.keys is None:
            raise RuleError(_AFTER_ALL.format("keys", "patterns"))
        found = _key_rule(rule)
        if found is None:
            raise RuleError(_SYNTAX)
        letters, pattern, keys = (found[1] or b"rw").lower(), found[2], dict(self.keys)
        keys[pattern] = keys.get(pattern, 0) | READ * (b"r" in letters) | WRITE * (b"w" in letters)
        return replace(self, keys=tuple(keys.items()))

    def _with_channels(self, rule: bytes) -> Selector:
        if self.channels is None:
            raise RuleError(_AFTER_ALL.format("channels", "channels"))
        if not _channel_rule(rule):
            raise RuleError(_SYNTAX)
        return replace(self, channels=tuple(dict.fromkeys((*self.channels, rule[1:]))))

    def _with_commands(self, rule: bytes, check_name: CheckName | None) -> Selector:
        if not _command_rule(rule):
            raise RuleError(UNKNOWN_NAME)
        text = rule.decode().lower()
        subject = text[1:]
        if subject.startswith("@"):
            if subject[1:] not in CATEGORIES:
                raise RuleError(UNKNOWN_NAME)
        elif check_name is not None:
            check_name(text)
        kept = [old for old in self.commands if not f"{old[1:]}|".startswith(f"{subject}|")]
        return replace(self, commands=(*kept, text))

    def describe(self) -> dict[str, bytes]:
        """Returns the selector's rules for `commands`, `keys` and `channels` as text."""
        keys = [(b"*", READ | WRITE)] if self.keys is None else self.keys
        channels = [b"*"] if self.channels is None else self.channels
        return {
            "commands": " ".join(self.commands).encode(),
            "keys": b" ".join(_PREFIXES[rights] + pattern for pattern, rights in keys),
            "channels": b" ".join(b"&" + pattern for pattern in channels),
        }


EVERYTHING = Selector(("+@all",), None, None)
