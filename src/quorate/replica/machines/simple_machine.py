"""A base class for small user-defined state machines."""

import functools
import hashlib
import inspect
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from typing import Any, Generic, TypeVar

import msgspec

from quorate.replica.machines.plain_values import PlainValueCheck
from quorate.replica.machines.state_machine import SECTION_BYTES, SnapshotRefusedError

_LENGTH_BYTES = 8

QueryT = TypeVar("QueryT")
ResultT = TypeVar("ResultT")


class SimpleMachine(ABC, Generic[QueryT, ResultT]):
    """A state machine whose whole state is the value of `state`.

    `state` holds what MessagePack can encode: None, numbers, str, bytes, lists and dicts. It is
    encoded as a whole for each snapshot, so keep it small: a few megabytes. For more, implement
    `StateMachine` yourself. `quorate.Replicated` allows many more types.

    The state is checked after `__init__` and after the first commands of each process: another type
    raises a `TypeError` that names it, and stops the node. If such a value is stored later, the
    node goes on without snapshots, and reports the type. A tuple, which comes back as a list, is
    only logged. A class that overrides `snapshot` or `restore` is not checked.

    Attributes:
        state: set it in `__init__`, and change it only in `apply`.
    """

    state: Any

    def __init_subclass__(cls, **options: object) -> None:
        super().__init_subclass__(**options)
        for name in ("__init__", "apply"):
            method = vars(cls).get(name)  # a copy of an inherited one would hide those of mixins
            if inspect.isfunction(method):
                setattr(cls, name, cls.__followed_by_check(name, method))

    @classmethod
    def __is_checked(cls) -> bool:
        return cls.snapshot is SimpleMachine.snapshot and cls.restore is SimpleMachine.restore

    @staticmethod
    def __followed_by_check(name: str, method: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(method)
        def checked(self: "SimpleMachine[Any, Any]", /, *args: object, **kwargs: object) -> object:
            result = method(self, *args, **kwargs)
            # If a subclass overrides the method, the state is complete only after the override.
            if getattr(type(self), name) is checked and self.__is_checked():
                self.__check.check_sample(getattr(self, "state", None))
            return result

        return checked

    @property
    def __check(self) -> PlainValueCheck:
        if "_plain_values" not in self.__dict__:  # a subclass need not call `super().__init__`
            self.__dict__["_plain_values"] = PlainValueCheck(type(self).__name__)
        check: PlainValueCheck = self.__dict__["_plain_values"]
        return check

    @abstractmethod
    def apply(self, command: bytes) -> bytes:
        """Executes a command and returns its reply; see `StateMachine.apply` for the rules."""

    @abstractmethod
    def query(self, query: QueryT, /) -> ResultT:
        """Answers a question about the state without changing it."""

    def snapshot(self) -> Iterator[bytes]:
        """See `StateMachine`."""
        try:
            return self.__sections(msgspec.msgpack.encode(self.state))
        except (TypeError, OverflowError, UnicodeError, RecursionError) as error:
            return _refuse_snapshot(f"{type(self).__name__}.state cannot be encoded: {error}")

    def __sections(self, encoded: bytes) -> Iterator[bytes]:
        if self.__is_checked():
            try:  # no value takes less than a byte
                for _ in self.__check.check_all(self.state, max_values=len(encoded)):
                    yield b""
            except TypeError as error:
                raise SnapshotRefusedError(str(error)) from None
        data = len(encoded).to_bytes(_LENGTH_BYTES) + encoded
        for at in range(0, len(data), SECTION_BYTES):
            yield data[at : at + SECTION_BYTES]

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


def _refuse_snapshot(reason: str) -> Iterator[bytes]:
    """Raises when a section is fetched, which is where a node expects the refusal."""
    yield b""
    raise SnapshotRefusedError(reason)
