"""A base class for small user-defined state machines."""

import functools
import hashlib
import inspect
import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from typing import Any, Generic, TypeVar

import msgspec

from quorate.replica.plain_values import survey
from quorate.replica.state_machine import SECTION_BYTES

FIRST_CHECKED_VALUES = 200_000
"""A machine checks its state after every command until it has looked at this many values."""
CHECKED_VALUES_PER_COMMAND = 4
"""From then on it looks at this many values per command, on average."""

_VALUES_PER_CHECK = 64  # what a check costs, apart from its values
_LENGTH_BYTES = 8

_log = logging.getLogger("quorate")

QueryT = TypeVar("QueryT")
ResultT = TypeVar("ResultT")


class SimpleMachine(ABC, Generic[QueryT, ResultT]):
    """A state machine whose whole state is the value of `state`.

    `state` holds what MessagePack can encode: None, numbers, str, bytes, lists and dicts. It is
    encoded as a whole for each snapshot, so keep it small: a few megabytes. For more, implement
    `StateMachine` yourself. `quorate.Replicated` allows many more types.

    Another type raises a `TypeError` that names it, and stops the node: at the start, soon after
    the command that has stored it, or at the latest instead of a snapshot. A tuple, which comes
    back as a list, is only logged. A class that overrides `snapshot` or `restore` is not checked.

    Attributes:
        state: set it in `__init__`, and change it only in `apply`.
    """

    state: Any

    __credit = FIRST_CHECKED_VALUES
    __logged = frozenset[str]()

    def __init_subclass__(cls, **options: object) -> None:
        super().__init_subclass__(**options)
        for name in ("__init__", "apply") if cls.__is_checked() else ():
            method = getattr(cls, name)
            if inspect.isfunction(method):
                setattr(cls, name, cls.__followed_by_check(method))

    @classmethod
    def __is_checked(cls) -> bool:
        return cls.snapshot is SimpleMachine.snapshot and cls.restore is SimpleMachine.restore

    @classmethod
    def __followed_by_check(cls, method: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(method)
        def checked(self: "SimpleMachine[Any, Any]", /, *args: object, **kwargs: object) -> object:
            result = method(self, *args, **kwargs)
            if type(self) is cls:  # else the method of a subclass has called this one, and goes on
                self.__credit += CHECKED_VALUES_PER_COMMAND
                if self.__credit > 0:
                    self.__credit -= _VALUES_PER_CHECK + self.__check(is_sample=True)
            return result

        return checked

    def __check(self, *, is_sample: bool) -> int:
        """Refuses or logs what a snapshot would change; returns how many values it has seen."""
        found = survey(getattr(self, "state", None), is_sample=is_sample)
        for change in sorted(found.tolerated - self.__logged):
            _log.warning("in a snapshot of %s.state, %s", type(self).__name__, change)
            self.__logged |= {change}
        return found.values

    @abstractmethod
    def apply(self, command: bytes) -> bytes:
        """Executes a command and returns its reply; see `StateMachine.apply` for the rules."""

    @abstractmethod
    def query(self, query: QueryT, /) -> ResultT:
        """Answers a question about the state without changing it."""

    def snapshot(self) -> Iterator[bytes]:
        """See `StateMachine`."""
        encoded = msgspec.msgpack.encode(self.state)
        if self.__is_checked():
            self.__check(is_sample=False)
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
