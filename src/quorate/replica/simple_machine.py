"""A base class for small user-defined state machines."""

import hashlib
from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import Any, Generic, TypeVar

import msgspec

from quorate.replica.state_machine import SECTION_BYTES

_LENGTH_BYTES = 8


QueryT = TypeVar("QueryT")
ResultT = TypeVar("ResultT")


class SimpleMachine(ABC, Generic[QueryT, ResultT]):
    """A state machine whose whole state is the value of `state`.

    `state` holds what MessagePack can encode: None, numbers, str, bytes, lists and dicts. It is
    encoded as a whole for each snapshot, so keep it small: a few megabytes. For more, implement
    `StateMachine` yourself.

    Attributes:
        state: set it in `__init__`, and change it only in `apply`.
    """

    state: Any

    @abstractmethod
    def apply(self, command: bytes) -> bytes:
        """Executes a command and returns its reply; see `StateMachine.apply` for the rules."""

    @abstractmethod
    def query(self, query: QueryT, /) -> ResultT:
        """Answers a question about the state without changing it."""

    def snapshot(self) -> Iterator[bytes]:
        """See `StateMachine`."""
        encoded = msgspec.msgpack.encode(self.state)
        data = len(encoded).to_bytes(_LENGTH_BYTES) + encoded
        return iter([data[at : at + SECTION_BYTES] for at in range(0, len(data), SECTION_BYTES)])

    def restore(self, section: bytes) -> None:
        """See `StateMachine`."""
        received: bytearray = self.__dict__.setdefault("_received", bytearray())
        received += section
        if len(received) == _LENGTH_BYTES + int.from_bytes(received[:_LENGTH_BYTES]):
            self.state = msgspec.msgpack.decode(received[_LENGTH_BYTES:], strict=True)
            del self.__dict__["_received"]

    def dismantle(self) -> Iterator[None]:
        """See `StateMachine`."""
        return iter(())

    def digest(self) -> bytes:
        """See `StateMachine`."""
        return hashlib.sha256(msgspec.msgpack.encode(self.state)).digest()
