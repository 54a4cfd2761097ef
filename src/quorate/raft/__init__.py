"""The Raft algorithm without I/O, for applications that provide their own network and disk.

examples/raft_alone/README.md describes the loop that drives a `Raft`.
"""

from quorate.raft.configuration import (
    ChangeRefusal,
    Configuration,
    ConfigurationError,
    Member,
    Membership,
    NodeId,
)
from quorate.raft.core import Raft
from quorate.raft.entry import Entry, EntryKind
from quorate.raft.messages import PeerMessage
from quorate.raft.ready import (
    ChunkToSend,
    DurableState,
    Envelope,
    Events,
    ForwardAnswered,
    ForwardedProposal,
    ForwardLost,
    ForwardOutcome,
    ForwardRefused,
    LogWrite,
    Ready,
    ReadyRead,
    ReceivedChunk,
)
from quorate.raft.settings import Settings
from quorate.raft.snapshot import LogStart, SnapshotMetadata

__all__ = [
    "ChangeRefusal",
    "ChunkToSend",
    "Configuration",
    "ConfigurationError",
    "DurableState",
    "Entry",
    "EntryKind",
    "Envelope",
    "Events",
    "ForwardAnswered",
    "ForwardLost",
    "ForwardOutcome",
    "ForwardRefused",
    "ForwardedProposal",
    "LogStart",
    "LogWrite",
    "Member",
    "Membership",
    "NodeId",
    "PeerMessage",
    "Raft",
    "Ready",
    "ReadyRead",
    "ReceivedChunk",
    "Settings",
    "SnapshotMetadata",
]
