"""The events that the state machine leaves for its node, in the order of the log.

They are all that leaves the machine beside replies. They are no part of the replicated state, so no
entry may depend on them, nor on whether a node listens.
"""

from collections.abc import Sequence

import msgspec

from quorate.kv.data.journal import Journal


class Event(msgspec.Struct, frozen=True, gc=False):
    """Something that has happened in the machine, even if its command is undone later."""


class Change(Event, frozen=True):
    """An event that reports a change of the replicated state, such as `acl.users.UsersChanged`.

    In a script or transaction it is held until the end, and dropped if that is undone.
    """


class SettingsChanged(Change, frozen=True):
    """Carries the cluster's settings that a node acts on; see `Keyspace`."""

    compare_period_s: int


class ScriptLogged(Event, frozen=True):
    """A script has called `redis.log`."""

    text: bytes


class WorkMeasured(Event, frozen=True):
    """A script or a command that may take long has run in an entry.

    Attributes:
        cost_key: the same for calls that are expected to take about as long.
        steps: its work.
    """

    cost_key: int
    steps: int


class EventStream:
    """The events that the node has not taken yet.

    Attributes:
        has_listener: without one, no event is kept.
        held: the changes of the open recording, which `Keyspace` drops or releases.
    """

    def __init__(self, journal: Journal) -> None:
        self.has_listener = False
        self.held: list[Event] = []
        self._journal = journal
        self._ready: list[Event] = []

    def __len__(self) -> int:
        return len(self._ready)

    def add(self, event: Event) -> None:
        if self.has_listener:
            is_held = isinstance(event, Change) and self._journal.is_open
            (self.held if is_held else self._ready).append(event)

    def release_held(self) -> None:
        self._ready += self.held
        self.held.clear()

    def take(self) -> Sequence[Event]:
        """Returns each event once. It may be called while an entry is paused."""
        if not self._ready:
            return ()
        events, self._ready = self._ready, []
        return events
