"""The events that the state machine leaves for its node, in the order of the log.

They are all that leaves the machine beside replies. They are no part of the replicated state, so no
entry may depend on them, nor on whether a node listens.
"""

import msgspec

from quorate.kv.data.settings import ClusterSettings


class Event(msgspec.Struct, frozen=True, gc=False):
    """Something that has happened in the machine, even if its command is undone later."""


class StateChange(Event, frozen=True):
    """An event that reports a change of the replicated state, such as `acl.users.UsersChanged`.

    In a script or transaction it is held until the end, and dropped if that is undone.
    """


class KeyChanged(StateChange, frozen=True):
    """A key in the node's `KeyInterest` may have changed or expired, in any database."""

    key: bytes
    writer: int = 0
    """The tracker that has made the change, if it needs no invalidation for it; else 0."""


class KeysTracked(Event, frozen=True):
    """A command of a client with `CLIENT TRACKING` has read keys. Later changes are reported."""

    keys: list[bytes]
    reader: int
    """The id of the client's tracker."""


class AllKeysChanged(StateChange, frozen=True):
    """A database was flushed or swapped."""


class Published(StateChange, frozen=True):
    """A message that has a subscriber on some node."""

    channel: bytes
    message: bytes
    topics: list[bytes]
    """The channel and the patterns by which it is received; see `subscribers`."""

    @property
    def size(self) -> int:
        """Its computed memory, in bytes. Level 7 fixes it."""
        return 200 + len(self.channel) + len(self.message) + sum(map(len, self.topics))


class MessagesDropped(Event, frozen=True):
    """Key-space events were not published, because that would have passed the ceiling on work."""


class SubscribersCounted(StateChange, frozen=True):
    """An entry or a snapshot has set or dropped rows of a node in the table of subscribers."""

    node: int
    since: int
    """`NodeRows.since` afterwards; 0 if it has no rows."""
    has_dropped: bool = False
    """Whether it had rows, and all of them were dropped."""
    token: bytes = b""
    """That of the node's `CountSubscribers`; empty for any other cause."""
    refused: frozenset[bytes] = frozenset()
    """The topics whose rows did not grow, because the table is full."""
    exceeded_bytes: int = 0
    """The table's limit if its reserve is in use; otherwise 0."""


class SettingsChanged(StateChange, frozen=True):
    """Carries the cluster's settings after a change of any of them."""

    settings: ClusterSettings


class KeysRead(Event, frozen=True):
    """A client has read the keys with these hashes, while `Keyspace.reports_reads` held."""

    key_hashes: list[int]


class Attempted(Event, frozen=True):
    """An `Attempt` was applied."""

    turn: int
    database: int
    call: list[bytes]
    """Its name and arguments, for `writes.sources_of`; empty if it came too late."""
    was_empty: bool
    """Whether it found nothing."""


class ScriptLogged(Event, frozen=True):
    """A script has called `redis.log`."""

    text: bytes


class WorkMeasured(Event, frozen=True):
    """A script or a command that may take long has run in an entry."""

    cost_key: int
    """The same for calls that are expected to take about as long."""
    steps: int
