"""Parsed commands of clients: reads, writes, operations on sessions, relayed commands."""

from collections.abc import Callable
from typing import Any, ClassVar

import msgspec

from quorate.codec.batch import Operation
from quorate.kv.commands.keys import INTERNAL
from quorate.kv.query import Query
from quorate.protocol.replies import Reply

EMPTY_QUERY = Query(INTERNAL.commands[b"MEMORY"], [b"MEMORY"])
"""The query of a read that only has to be confirmed. It takes no time and needs no permission."""


class Immediate(msgspec.Struct, frozen=True):
    """An encoded reply that this node gives alone, without the log."""

    reply: bytes


class Push(msgspec.Struct, frozen=True):
    """The kind of a slot that keeps the place of pushes among the replies."""


def _as_is(result: Reply) -> Reply:
    return result


class Read(msgspec.Struct, frozen=True, gc=False):
    """A linearizable read.

    Attributes:
        query: what the state machine is asked.
        reply: turns the machine's result into a reply.
        may_take_long: whether it runs in slices.
    """

    returned: ClassVar[None] = None
    cost_keys: ClassVar[tuple[int, ...]] = ()
    query: Query
    reply: Callable[[Any], Reply] = _as_is
    may_take_long: bool = False


class ReadBeforeWrite(msgspec.Struct, frozen=True, gc=False):
    """A read that is answered right before the next write of its connection is applied."""


class Write(msgspec.Struct, frozen=True, gc=False):
    """A write of a connection without a session.

    Attributes:
        command: the write, encoded for the state machine.
        returned: if the reply is a stored value, a query for the length of that value.
        cost_keys: identify the calls in it that may take long, for `SlowWrites`.
        author: a query that runs right before this node applies it, and names its tracker.
    """

    command: bytes
    returned: Query | None = None
    cost_keys: tuple[int, ...] = ()
    author: Query | None = None


class SessionOperation(msgspec.Struct, frozen=True, gc=False):
    """An operation on a client's own session, such as `ONCE` or `QUORATE.SESSION`.

    Attributes:
        operation: what is submitted to the replica.
        returned: if the reply is a stored value, a query for the length of that value.
        has_two_encodings: whether the session may know the write by `writes.other_encoding`.
        batch_errors: the replies to the refused commands of a `QUORATE.BATCH`, by position.
        cost_keys: identify the calls in it that may take long, for `SlowWrites`.
    """

    operation: Operation
    returned: Query | None = None
    has_two_encodings: bool = False
    batch_errors: dict[int, bytes] | None = None
    cost_keys: tuple[int, ...] = ()


class RelayedCommand(msgspec.Struct, frozen=True, gc=False):
    """A command that another member answers.

    Attributes:
        member: id of that member.
        command: name and arguments.
        login: name and password of the client, if it has logged in.
    """

    returned: ClassVar[None] = None
    cost_keys: ClassVar[tuple[int, ...]] = ()
    member: int
    command: tuple[bytes, ...]
    login: tuple[bytes, bytes] | None = None


Request = Read | Write | SessionOperation | RelayedCommand
"""A command that needs other nodes, unlike an `Immediate` answer."""
