"""Converts calls to a replicated class into bytes, and replies into results.

Each node has one `ClassHost`. It is shared by the application's calling threads and the node's
`ClassMachine`, and is kept when that machine is replaced.

A call is checked and encoded in the caller's thread. The log stores the method name and required
version separately from the arguments, so a release that lacks the method or its types can still
read the version. Calls are structs, which are several times faster to create than named tuples.
"""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from typing import Any, NamedTuple

import msgspec

from quorate.classes.definition import Arguments
from quorate.classes.replicated import Replicated, definition_of
from quorate.classes.replies import ReplyCodec
from quorate.classes.values.codec import check_nesting


class CommandCall(msgspec.Struct, frozen=True):
    """A checked call of a command."""

    name: str
    since: int
    """The version of the class that has to be in force."""
    data: bytes
    """The encoded call, which is stored in the log and passed to `ClassMachine.apply`."""


class QueryCall(msgspec.Struct, frozen=True):
    """A checked call of a query, which `ClassMachine.query` takes."""

    name: str
    since: int
    data: bytes


class Invocation(msgspec.Struct, frozen=True):
    """One execution of a user's method. `str()` formats the call as the user would write it."""

    kind: str
    """`command`, `timer`, `query` or `upgrade`."""
    name: str
    args: tuple[Any, ...]
    kwargs: dict[str, Any]

    def __str__(self) -> str:
        keywords = (f"{name}={value!r}" for name, value in self.kwargs.items())
        return f"{self.name}({', '.join((*map(repr, self.args), *keywords))})"


_decoder = msgspec.msgpack.Decoder(tuple[str, int, tuple[str, ...], bytes])


def encode_call(name: str, arguments: Arguments) -> bytes:
    return msgspec.msgpack.encode((name, arguments.since, arguments.keywords, arguments.values))


def decode_call(data: bytes) -> tuple[str, Arguments]:
    name, since, keywords, values = _decoder.decode(data)
    return name, Arguments(since, keywords, values)


class Incident(NamedTuple):
    """An error in the user's class that is not raised to any caller."""

    kind: str
    """`timer` or `upgrade` for an exception raised there; `state` for an invalid state value."""
    method: str
    """The name of the method that raised, or after which the invalid value was found."""
    error: BaseException

    def __str__(self) -> str:
        if self.kind == "state":
            return f"the state has a wrong value after {self.method}(): {self.error}"
        return f"the {self.kind} {self.method}() has raised {self.error!r}"


Around = Callable[[Any, Invocation], AbstractContextManager[object]]
"""Takes the user's object; returns a context manager that wraps the method and sees its errors."""


class ClassHost:
    """Converts calls into bytes, and replies into results. Both operations are thread-safe.

    Args:
        report: called for each incident, in the thread that applies the log.
        around: lets the simulator observe each invocation.

    Raises:
        TypeError: the class or its initial state cannot be replicated.
    """

    def __init__(
        self,
        cls: type[Replicated],
        *,
        report: Callable[[Incident], None],
        around: Around | None = None,
    ) -> None:
        self.definition = definition_of(cls)
        self.report, self.around = report, around
        self.replies = ReplyCodec(self.definition)
        self.definition.check_initial_state()

    def prepare(
        self, method: object, args: tuple[Any, ...], kwargs: Mapping[str, Any]
    ) -> CommandCall | QueryCall:
        """Checks and encodes a call of `Class.method`, or raises `TypeError`."""
        declared = self.definition.method_of(method)
        arguments = declared.encode(args, kwargs)
        call = CommandCall if declared.is_command else QueryCall
        return call(declared.name, arguments.since, encode_call(declared.name, arguments))

    def prepare_received(self, data: bytes) -> CommandCall | QueryCall:
        """Checks and re-encodes a call from another process. May raise any exception."""
        name, arguments = decode_call(data)
        method = self.definition.methods.get(name)
        if method is None:
            raise TypeError(f"it has no command or query {name!r}")
        check_nesting(arguments.values)
        args, kwargs = self.definition.decode(arguments)
        call = self.prepare(method.function, tuple(args), kwargs)
        if call.data != data:  # verify that the nodes can decode the new bytes
            self.definition.decode(decode_call(call.data)[1])
        return call

    def result_of(self, reply: bytes) -> Any:  # noqa: ANN401 - the caller knows the type
        """Returns the result of a command or query, or raises its exception."""
        return self.replies.result_of(reply)

    def describe(self, data: bytes) -> str:
        """Returns an encoded call as text, such as `transfer('a', 'b', 5)`."""
        name, arguments = decode_call(data)
        return str(Invocation("command", name, *self.definition.decode(arguments)))
