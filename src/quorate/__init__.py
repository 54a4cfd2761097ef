"""Quorate: a fault-tolerant key/value store on Raft.

`Clerk` and `AsyncClerk` are its clients. Unlike a plain Redis client, they can repeat a write until
its outcome is known, and the write is still executed only once:

    from quorate import Clerk

    with Clerk("127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003") as clerk:
        clerk.put("greeting", "hello")
        clerk.get("greeting")  # b"hello"
        clerk.list("jobs").push_back("paint")  # a `ListHandle`; each collection has its handle

`Transaction` and `AsyncTransaction` are what their transactions read and write with.
`ClerkSettings` holds their limits and timeouts. The exceptions are what their calls can raise.

`Redis` and `quorate.asyncio.Redis` give the same promise with the methods of redis-py. They need
that package, so `import *` leaves them out. `from quorate import redis` replaces `import redis`.

`ReplicatedMachine` runs a state machine of your own on several nodes. `quorate.replica` has what
such a machine is made of, and `quorate.raft` the algorithm alone.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from quorate import compilation, old_paths  # noqa: F401 - first: they choose how modules are loaded
from quorate.client.clerk.asynchronous import AsyncClerk
from quorate.client.clerk.blocking import Clerk
from quorate.client.clerk.handles.geo import Coordinates, Nearby, PlacesHandle
from quorate.client.clerk.handles.hashes import HashHandle
from quorate.client.clerk.handles.hyperloglogs import DistinctHandle
from quorate.client.clerk.handles.lists import ListHandle
from quorate.client.clerk.handles.modes import Async, Blocking, InAsyncTransaction, InTransaction
from quorate.client.clerk.handles.sets import SetHandle
from quorate.client.clerk.handles.sorted_sets import Scored, SortedSetHandle
from quorate.client.clerk.transactions import AsyncTransaction, Transaction
from quorate.client.core.clerk.pending import Pending
from quorate.client.core.errors import (
    AccessError,
    AuthenticationError,
    ClerkError,
    CommandError,
    NoPermissionError,
    NotExecutedError,
    OutcomeUnknownError,
    OutOfMemoryError,
    PartlyExecutedError,
    ReplyLostError,
    ScriptError,
    SessionExpiredError,
    SessionMisusedError,
    TlsError,
    TooManyCallsError,
    TooManySessionsError,
    UnavailableError,
    WrongClusterError,
)
from quorate.client.core.settings import ClerkSettings

__all__ = [
    "AccessError",
    "Async",
    "AsyncClerk",
    "AsyncTransaction",
    "AuthenticationError",
    "Blocking",
    "Clerk",
    "ClerkError",
    "ClerkSettings",
    "CommandError",
    "Coordinates",
    "DistinctHandle",
    "HashHandle",
    "InAsyncTransaction",
    "InTransaction",
    "ListHandle",
    "Nearby",
    "NoPermissionError",
    "NotExecutedError",
    "OutOfMemoryError",
    "OutcomeUnknownError",
    "PartlyExecutedError",
    "Pending",
    "PlacesHandle",
    "ReplicatedMachine",
    "ReplyLostError",
    "Scored",
    "ScriptError",
    "SessionExpiredError",
    "SessionMisusedError",
    "SetHandle",
    "SortedSetHandle",
    "TlsError",
    "TooManyCallsError",
    "TooManySessionsError",
    "Transaction",
    "UnavailableError",
    "WrongClusterError",
]

__version__: str

if TYPE_CHECKING:
    from quorate.client.redis_py.blocking import Redis as Redis
    from quorate.server.replicated_machine import ReplicatedMachine
else:  # a type checker would otherwise accept any name as an attribute

    def __getattr__(name: str) -> object:
        # Imported here because it would make every `import quorate` slower.
        if name == "__version__":
            from importlib.metadata import version  # noqa: PLC0415

            return version("quorate")
        if name == "ReplicatedMachine":
            from quorate.server.replicated_machine import ReplicatedMachine  # noqa: PLC0415

            return ReplicatedMachine
        if name == "Redis":
            from quorate.client.redis_py.blocking import Redis  # noqa: PLC0415

            return Redis
        if name == "asyncio":  # as `redis.asyncio` after `import redis`
            return import_module("quorate.asyncio")
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
