"""The types with which a replica reports the outcome of a submitted operation or read.

Each report carries a *ticket*: the number under which the caller submitted the request.
"""

from typing import Any

import msgspec

from quorate.codec.batch import OperationResult


class Completed(msgspec.Struct, frozen=True, gc=False):
    """The operation went through the log. `result` may still say that it was rejected."""

    ticket: int
    result: OperationResult
    from_peer: bool = False
    """Another node sent the result. It is well formed and fits the operation, but this node has not
    checked it by applying the entry."""


class NotProposed(msgspec.Struct, frozen=True, gc=False):
    """The operation reached no leader's log, and this submission of it never will."""

    ticket: int


class Interrupted(msgspec.Struct, frozen=True, gc=False):
    """The leader changed or did not answer: this submission may or may not be executed."""

    ticket: int


class ReadReady(msgspec.Struct, frozen=True, gc=False):
    """This node's state is recent enough to answer a linearizable read, from now on.

    The answer may be computed later: it is then more recent, which is linearizable too.
    """

    ticket: int
    query: Any


class ReadAnswered(msgspec.Struct, frozen=True, gc=False):
    """A read was answered just before the write that follows it (`reads.ReadsBeforeWrites`)."""

    ticket: int
    result: Any


Outcome = Completed | NotProposed | Interrupted
Report = Outcome | ReadReady | ReadAnswered
