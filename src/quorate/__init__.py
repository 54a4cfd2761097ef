"""Quorate: a fault-tolerant key/value store on Raft.

`Clerk` and `AsyncClerk` are its Python clients. Unlike a plain Redis client, they can retry a write
until its outcome is known, and the write is still executed only once:

    from quorate import Clerk

    with Clerk("127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003") as clerk:
        clerk.put("greeting", "hello")
        clerk.get("greeting")  # b"hello"
        clerk.list("jobs").push_back("paint")  # a `ListHandle`; each collection type has a handle

A transaction reads and writes through a `Transaction` or an `AsyncTransaction`.
`ClerkSettings` holds limits and timeouts. A call that fails raises a `ClerkError`.

`Redis` and `quorate.asyncio.Redis` give the same guarantee with the redis-py API. They require
redis-py, so `import *` leaves them out. `from quorate import redis` replaces `import redis`.

`ReplicatedMachine` runs your own state machine on several nodes. `quorate.replica` contains the
building blocks for such a machine, and `quorate.raft` only the consensus algorithm.
`quorate.testing` runs real nodes for your tests.

PYTEST_DONT_REWRITE: without this marker, pytest warns if Quorate was imported before pytest
started.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from quorate import compilation  # noqa: F401 - first: it chooses how modules are loaded

if TYPE_CHECKING:
    from quorate.classes.context import ClusterRandom, CommandContext
    from quorate.classes.errors import (
        ResultLostError,
        UnstorableError,
        VersionNotInForceError,
    )
    from quorate.classes.marks import command, query, since
    from quorate.classes.replicated import Replicated
    from quorate.client.clerk.asynchronous import AsyncClerk
    from quorate.client.clerk.blocking import Clerk
    from quorate.client.clerk.feeds.mirrors import AsyncMirror, Mirror
    from quorate.client.clerk.feeds.readers import AsyncChanges, Changes
    from quorate.client.clerk.handles.geo import Coordinates, Nearby, PlacesHandle
    from quorate.client.clerk.handles.hashes import HashHandle
    from quorate.client.clerk.handles.hyperloglogs import DistinctHandle
    from quorate.client.clerk.handles.lists import ListHandle
    from quorate.client.clerk.handles.modes import (
        Async,
        Blocking,
        InAsyncTransaction,
        InTransaction,
    )
    from quorate.client.clerk.handles.sets import SetHandle
    from quorate.client.clerk.handles.sorted_sets import Scored, SortedSetHandle
    from quorate.client.clerk.handles.streams import (
        ClaimedItems,
        PendingItem,
        StreamHandle,
        StreamItem,
    )
    from quorate.client.clerk.locks.acquiring import AsyncLock, Lock
    from quorate.client.clerk.locks.elections import AsyncElection, Election
    from quorate.client.clerk.locks.held import AsyncHeldLock, HeldLock
    from quorate.client.clerk.subscriptions import AsyncSubscription, Subscription
    from quorate.client.clerk.transactions import AsyncTransaction, Transaction
    from quorate.client.core.clerk.pending import Pending
    from quorate.client.core.clerk.waiting import ChannelMessage
    from quorate.client.core.coordination.scripts import ElectedLeader
    from quorate.client.core.errors import (
        AccessError,
        AuthenticationError,
        ClerkError,
        CommandError,
        LockLostError,
        LockTimeoutError,
        NoPermissionError,
        NoSuchFeedError,
        NotExecutedError,
        NotPendingError,
        OutcomeUnknownError,
        OutOfMemoryError,
        PartlyExecutedError,
        PositionTooOldError,
        ReplyLostError,
        ScriptError,
        SessionExpiredError,
        SessionMisusedError,
        StaleMirrorError,
        TlsError,
        TooManyCallsError,
        TooManySessionsError,
        UnavailableError,
        WrongClusterError,
    )
    from quorate.client.core.feeds.changes import Change, FeedInfo, Position
    from quorate.client.core.feeds.listing import Listing
    from quorate.client.core.pipelines.subscriber import MessageGap
    from quorate.client.core.settings import ClerkSettings
    from quorate.client.redis_py.blocking import Redis as Redis
    from quorate.embedded.client import AsyncClassClient, ClassClient
    from quorate.embedded.errors import NodeStoppedError
    from quorate.embedded.handle import AsyncCaller
    from quorate.embedded.nodes import AsyncEmbeddedNode, EmbeddedNode
    from quorate.embedded.replicated_machine import ReplicatedMachine
    from quorate.replica.state_machine import IncompatibleClassError

__all__ = [
    "AccessError",
    "Async",
    "AsyncCaller",
    "AsyncChanges",
    "AsyncClassClient",
    "AsyncClerk",
    "AsyncElection",
    "AsyncEmbeddedNode",
    "AsyncHeldLock",
    "AsyncLock",
    "AsyncMirror",
    "AsyncSubscription",
    "AsyncTransaction",
    "AuthenticationError",
    "Blocking",
    "Change",
    "Changes",
    "ChannelMessage",
    "ClaimedItems",
    "ClassClient",
    "Clerk",
    "ClerkError",
    "ClerkSettings",
    "ClusterRandom",
    "CommandContext",
    "CommandError",
    "Coordinates",
    "DistinctHandle",
    "ElectedLeader",
    "Election",
    "EmbeddedNode",
    "FeedInfo",
    "HashHandle",
    "HeldLock",
    "InAsyncTransaction",
    "InTransaction",
    "IncompatibleClassError",
    "ListHandle",
    "Listing",
    "Lock",
    "LockLostError",
    "LockTimeoutError",
    "MessageGap",
    "Mirror",
    "Nearby",
    "NoPermissionError",
    "NoSuchFeedError",
    "NodeStoppedError",
    "NotExecutedError",
    "NotPendingError",
    "OutOfMemoryError",
    "OutcomeUnknownError",
    "PartlyExecutedError",
    "Pending",
    "PendingItem",
    "PlacesHandle",
    "Position",
    "PositionTooOldError",
    "Replicated",
    "ReplicatedMachine",
    "ReplyLostError",
    "ResultLostError",
    "Scored",
    "ScriptError",
    "SessionExpiredError",
    "SessionMisusedError",
    "SetHandle",
    "SortedSetHandle",
    "StaleMirrorError",
    "StreamHandle",
    "StreamItem",
    "Subscription",
    "TlsError",
    "TooManyCallsError",
    "TooManySessionsError",
    "Transaction",
    "UnavailableError",
    "UnstorableError",
    "VersionNotInForceError",
    "WrongClusterError",
    "command",
    "query",
    "since",
]

__version__: str

_HOMES = (
    "client.core.errors",
    "client.core.settings",
    "classes.errors",
    "classes.marks",
    "client.core.clerk.pending",
    "client.clerk.handles.modes",
    "client.clerk.handles.geo",
    "client.clerk.handles.sorted_sets",
    "client.clerk.handles.streams",
    "client.clerk.handles.source",
    "client.clerk.transactions",
    "client.clerk.subscriptions",
    "client.clerk.locks.acquiring",
    "client.clerk.locks.elections",
    "client.core.feeds.changes",
    "client.core.feeds.listing",
    "client.clerk.feeds.readers",
    "client.clerk.feeds.mirrors",
    "client.clerk.blocking",
    "client.clerk.asynchronous",
    "classes.context",
    "classes.replicated",
    "replica.state_machine",
    "embedded.client",
    "embedded.errors",
    "embedded.handle",
    "embedded.nodes",
    "embedded.replicated_machine",
)
"""The modules to search for a name in `__all__`, with the fastest to import first.

Names are imported lazily, because importing any part of Quorate runs this module.
"""

if not TYPE_CHECKING:  # a type checker would otherwise accept any name as an attribute

    def __getattr__(name: str) -> object:
        if name == "__version__":
            return import_module("importlib.metadata").version("quorate")
        if name == "asyncio":  # as `redis.asyncio` after `import redis`
            return import_module("quorate.asyncio")
        if name != "Redis" and name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        homes = ["client.redis_py.blocking"] if name == "Redis" else _HOMES
        modules = (import_module(f"quorate.{home}") for home in homes)
        globals()[name] = next(getattr(module, name) for module in modules if hasattr(module, name))
        return globals()[name]

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
