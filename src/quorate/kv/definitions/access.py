"""The permissions that a command requires: ACL categories, and rights on keys and channels."""

from collections.abc import Callable
from typing import Final

ANY: Final = 0
"""Either right is enough: the command reveals only whether a key exists, or its type or length."""
READ: Final = 1
WRITE: Final = 2
READ_ALL: Final = 4
"""The right to read every key, required when a command builds key names from a pattern."""
READ_PREFIX: Final = 5
"""The right to read every key that starts with the given name."""

CHANNEL_NAME: Final = 8
CHANNEL_PATTERN: Final = 16
"""These two are used instead of key rights when the name is a channel or a channel pattern."""
MAX_CHANNEL_BYTES: Final = 128 * 1024
"""The longest channel name that can have subscribers or match an ACL rule.

It is long enough to contain the key of any keyspace event.
"""

CHANNEL_RIGHTS = {"channel": CHANNEL_NAME, "shardchannel": CHANNEL_NAME, "pattern": CHANNEL_PATTERN}
"""The right that a `pubsub` command requires, by the name of its first argument in the syntax."""
RIGHTS = {"-": ANY, "r": READ, "w": WRITE, "rw": READ | WRITE}

UsedKeys = list[tuple[bytes, int]]
"""The keys of a call, each with the rights that it needs."""
FindKeys = Callable[[list[bytes]], UsedKeys]
"""Takes the name and arguments of a call. There are enough arguments, but they may be invalid.

It must not reject the call, because the keys of a user who may use all keys are never looked for.
"""

CATEGORIES = (
    *("keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap"),
    *("hyperloglog", "geo", "stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous"),
    *("connection", "transaction", "scripting", "quorate"),
)
"""Redis's categories, and `quorate` for the administration of the cluster."""

_IMPLIED = {
    "readonly": ("read",),
    "admin": ("admin", "dangerous"),
    "generic": ("keyspace",),
    "sorted-set": ("sortedset",),
    "transactions": ("transaction",),
    "quorate": (),  # this group also has the session commands, which are not for administration
}


def categories_of(flags: str) -> tuple[str, ...]:
    """Returns the ACL categories implied by flags, a group, and words such as `@dangerous`.

    A word such as `@!keyspace` removes a category.
    """
    found = {each for word in flags.split() for each in _IMPLIED.get(word, [word.lstrip("@")])}
    if "fast" not in found:
        found.add("slow")
    return tuple(each for each in CATEGORIES if each in found and f"!{each}" not in found)
