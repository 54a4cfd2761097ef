"""The events that the state machine emits for its node, in log order.

Apart from replies, events are the machine's only output. They are not part of the replicated state,
so applying an entry must not depend on events, or on whether the node listens for them.
"""

import msgspec

from quorate.kv.data.settings import ClusterSettings


class Event(msgspec.Struct, frozen=True, gc=False):
    """Something that happened in the machine. Reported even if its command is rolled back."""


class StateChange(Event, frozen=True):
    """An event that reports a change to the replicated state, such as `acl.users.UsersChanged`.

    In a script or transaction, the event is held back until the end, and dropped on rollback.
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
    """A message that has a subscriber on some node, or that a resuming subscriber may need."""

    channel: bytes
    message: bytes
    topics: list[bytes]
    """The channel and patterns whose subscribers receive the message; see `subscribers`."""
    kind: bytes = b""
    """`CHANNEL` or `SHARD_CHANNEL`. Like `position`, it is unset in a node's own announcements."""
    position: int = 0
    """The message's place in the log, which is equal on all nodes; see `position_before`."""

    @property
    def size(self) -> int:
        """The message's computed memory in bytes. The formula is fixed by level 7."""
        return 200 + len(self.channel) + len(self.message) + sum(map(len, self.topics))


class MessagesMarked(Event, frozen=True):
    """Gives a change of the subscriber table its place among the messages."""

    position: int
    last_omitted: int
    """The position of the last message that had no `Published` event; 0 if there was none."""


class MessagesDropped(Event, frozen=True):
    """Keyspace events were dropped, because publishing would have exceeded the work ceiling."""


class SubscribersCounted(StateChange, frozen=True):
    """An entry or a snapshot has set or dropped a node's rows in the subscriber table."""

    node: int
    since: int
    """`NodeRows.since` after the change; 0 if the node has no rows."""
    has_dropped: bool = False
    """Whether the node had rows, and all of them were dropped."""
    token: bytes = b""
    """The token of the node's `CountSubscribers` write; empty for any other cause."""
    refused: frozenset[bytes] = frozenset()
    """The topics whose rows did not grow, because the table is full."""
    exceeded_bytes: int = 0
    """The table's limit if its reserve is in use; otherwise 0."""
    displaced: tuple[tuple[bytes, int], ...] = ()
    """The name and the serial of connections, on any node, that the table no longer counts."""


class SettingsChanged(StateChange, frozen=True):
    """Carries the cluster's settings after a change of any of them."""

    settings: ClusterSettings


class KeysRead(Event, frozen=True):
    """A client read the keys with these hashes while `Keyspace.reports_reads` was true."""

    key_hashes: list[int]


class Attempted(Event, frozen=True):
    """An `Attempt` was applied."""

    ticket: int
    database: int
    call: list[bytes]
    """The command name and arguments, for `writes.sources_of`; empty if the attempt was late."""
    was_empty: bool
    """Whether the attempt found nothing."""


class ScriptLogged(Event, frozen=True):
    """A script has called `redis.log`."""

    text: bytes


class WorkMeasured(Event, frozen=True):
    """A script or a command that may take long has run in an entry."""

    cost_key: int
    """A key shared by calls that are expected to take about the same time."""
    steps: int
