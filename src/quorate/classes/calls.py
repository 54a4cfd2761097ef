"""Calls as they go to a machine, and their form in the log.

These are structs, which are made several times as quickly as named tuples.
"""

from typing import Any

import msgspec

from quorate.classes.definition import Arguments


class CommandCall(msgspec.Struct, frozen=True):
    """A checked call of a command.

    Attributes:
        name: the name of the method.
        since: the version of the class that has to be in force.
        data: what the log stores, and `ClassMachine.apply` takes.
    """

    name: str
    since: int
    data: bytes


class QueryCall(msgspec.Struct, frozen=True):
    """A checked call of a query, which `ClassMachine.query` takes."""

    name: str
    since: int
    data: bytes


class Invocation(msgspec.Struct, frozen=True):
    """One run of a user's method; its text is the call as the user would write it.

    Attributes:
        kind: "command", "timer", "query" or "upgrade".
    """

    kind: str
    name: str
    args: tuple[Any, ...]
    kwargs: dict[str, Any]

    def __str__(self) -> str:
        keywords = (f"{name}={value!r}" for name, value in self.kwargs.items())
        return f"{self.name}({', '.join((*map(repr, self.args), *keywords))})"


_decoder = msgspec.msgpack.Decoder(tuple[str, int, tuple[str, ...], bytes])


def encode_call(name: str, arguments: Arguments) -> bytes:
    """Encodes a call. A release that lacks the method or its types can still read its version."""
    return msgspec.msgpack.encode((name, arguments.since, arguments.keywords, arguments.values))


def decode_call(data: bytes) -> tuple[str, Arguments]:
    name, since, keywords, values = _decoder.decode(data)
    return name, Arguments(since, keywords, values)
