"""Describes what a node replicates: the key/value table, or an application's state machine."""

from collections.abc import Callable, Sequence
from typing import Any, Protocol, cast

import msgspec

from quorate.kv.acl.users import User
from quorate.kv.data.events.records import Event
from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.data.keyspace import KeyCounts
from quorate.kv.definitions.definition import Definition
from quorate.kv.figures import Figures
from quorate.kv.formats.section import KeyspaceHash
from quorate.kv.machine import KeyValueMachine
from quorate.node.calls.replies import EncodeReply, encode_write_reply
from quorate.replica.digester import ContentsHash
from quorate.replica.replicated_state import ReplicatedState
from quorate.replica.state_machine import OwnVersion, StateMachine
from quorate.wire.announcement import MachineVersion


class ServedMachine(StateMachine[Any, Any], Protocol):
    """A state machine, with the events and statistics that its node needs besides replies."""

    def listen(self) -> None:
        """Collects events from now on; called before the first entry or section of a snapshot."""

    def report_keys(self, interest: KeyInterest) -> None:
        """Reports the changes of these keys; called when the machine becomes the node's state."""

    def count_keys(self, counts: KeyCounts) -> None:
        """Adds to these counters; called when the machine becomes the node's state."""

    def take_events(self) -> Sequence[Event]:
        """Returns the events since the last call, in the order of the log."""

    def figures(self, *, is_entry_open: bool) -> Figures:
        """Describes the data as of the last fully applied entry."""


def machine_of(state: ReplicatedState[Any, Any]) -> ServedMachine:
    """Returns the machine of a node's state, which the node's `Service` has made."""
    return cast("ServedMachine", state.machine)


class Service(msgspec.Struct, frozen=True):
    """The state machine that a node replicates, and how the node serves it.

    Requests for an application's machine come from this process through `Node.local`, or from
    clients through `commands`.
    """

    new_machine: Callable[[], ServedMachine]
    encode_reply: EncodeReply
    has_keys: bool = False
    """Whether it is the key/value table."""
    new_hash: Callable[[], ContentsHash] | None = None
    """Makes the hash for digests; None if the contents of replicas cannot be compared."""
    holds_entries: bool = False
    """Whether entries wait while a snapshot or a digest reads the machine."""
    version: OwnVersion | None = None
    """The version of the machine; None if it has no versions."""
    commands: tuple[Definition, ...] = ()
    """The commands that the port offers a class's clients, besides the operator commands."""
    caller: User | None = None
    """The user who may send `commands`, but no operator commands; see `features.logins`."""

    @property
    def announced(self) -> MachineVersion | None:
        """The value of `Hello.machine`."""
        return None if self.version is None else self.version.announced


TABLE = Service(KeyValueMachine, encode_write_reply, has_keys=True, new_hash=KeyspaceHash)
"""The key/value table."""
