"""A base class for small state machines, and the check that their state survives a snapshot."""

import functools
import hashlib
import inspect
import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime
from itertools import chain, islice
from typing import Any

import msgspec
from msgspec.msgpack import Ext

from quorate.replica.state_machine import SECTION_BYTES, SnapshotRefusedError

_LENGTH_BYTES = 8


SAMPLED_ITEMS = 64
"""A sample takes this many items from the end of each container, where the newest usually are."""
BATCH_VALUES = 8192
"""The approximate number of values in a sample, and in one batch of a full check."""
SAMPLING_BUDGET = 500_000
"""Sampling stops after this many values in total, so that later commands have no overhead."""
_SAMPLE_COST = 64  # the fixed cost of a sample, in addition to its values
_KEPT = frozenset({type(None), bool, int, float, str, bytes, Ext, list, dict})
_CONTAINERS = frozenset({list, dict, tuple})
_INTEGERS = range(-(2**63), 2**64)
_log = logging.getLogger("quorate")


class SimpleMachine[QueryT, ResultT](ABC):
    """A state machine whose whole state is the value of `state`.

    `state` can hold what MessagePack can encode: None, numbers, str, bytes, lists and dicts. It is
    encoded as a whole for each snapshot, so keep it to a few megabytes. For a larger state,
    implement `StateMachine` yourself. `quorate.Replicated` allows many more types.

    The state is checked after `__init__` and after the first commands in each process. An
    unsupported type raises a `TypeError` that names the type, and stops the node. If such a value
    is stored later, the node keeps running without snapshots, and reports the type. A tuple, which
    is restored as a list, only logs a warning. A class that overrides `snapshot` or `restore` is
    not checked.

    Attributes:
        state: set it in `__init__`, and change it only in `apply`.
    """

    state: Any

    def __init_subclass__(cls, **options: object) -> None:
        super().__init_subclass__(**options)
        for name in ("__init__", "apply"):
            method = vars(cls).get(name)  # wrapping an inherited method would hide mixins' methods
            if inspect.isfunction(method):
                setattr(cls, name, cls.__followed_by_check(name, method))

    @classmethod
    def __is_checked(cls) -> bool:
        return cls.snapshot is SimpleMachine.snapshot and cls.restore is SimpleMachine.restore

    @staticmethod
    def __followed_by_check(name: str, method: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(method)
        def checked(self: SimpleMachine[Any, Any], /, *args: object, **kwargs: object) -> object:
            result = method(self, *args, **kwargs)
            # If a subclass overrides the method, the state is complete only after the override.
            if getattr(type(self), name) is checked and self.__is_checked():
                self.__check.check_sample(getattr(self, "state", None))
            return result

        return checked

    @property
    def __check(self) -> _PlainValueCheck:
        if "_plain_values" not in self.__dict__:  # a subclass need not call `super().__init__`
            self.__dict__["_plain_values"] = _PlainValueCheck(type(self).__name__)
        check: _PlainValueCheck = self.__dict__["_plain_values"]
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


class _PlainValueCheck:
    """Finds the values in a machine's state that would not survive a MessagePack round trip.

    It raises `TypeError` for a value that would come back as a different type. Changes that most
    applications do not notice are only logged, once each. Values are checked in batches, which
    leaves most of the work to C code.
    """

    def __init__(self, machine_name: str) -> None:
        self._machine_name = machine_name
        self._budget = SAMPLING_BUDGET
        self._logged: set[str] = set()

    def check_sample(self, state: object) -> None:
        if self._budget <= 0:
            return
        count, level, seen = 0, [state], set[int]()
        while level and count < BATCH_VALUES:
            count += len(level)
            if any(type(value) is int and value not in _INTEGERS for value in level):
                raise self._refusal("an int of more than 64 bits")
            mutable = [id(value) for value in level if type(value) in {list, dict}]
            expected = len(seen) + len(mutable)
            seen.update(mutable)
            if len(seen) < expected:
                self._tolerate("a list or dict that is in two places becomes two copies")
            level = self._check_batch(level, is_sample=True)
        self._budget -= _SAMPLE_COST + count

    def check_all(self, state: object, *, max_values: int) -> Iterator[None]:
        """Checks a whole state incrementally. It may change meanwhile, and even gain a cycle."""
        pending, count = [state], 0
        while pending and count < max_values:
            batch = pending[-BATCH_VALUES:]
            del pending[-BATCH_VALUES:]
            pending += self._check_batch(batch, is_sample=False)
            if (count + len(batch)) // BATCH_VALUES > count // BATCH_VALUES:
                yield
            count += len(batch)

    def _check_batch(self, values: list[Any], *, is_sample: bool) -> list[Any]:
        """Checks values and the keys of those that are dicts; returns their items."""
        types = self._check_types(values)
        if types.isdisjoint(_CONTAINERS):
            return []
        if tuple in types:
            self._tolerate("a tuple becomes a list")
        dicts = [value for value in values if type(value) is dict]
        sequences = [value for value in values if type(value) in {list, tuple}]
        keys = _items(dicts, is_sample=is_sample)
        while tuple in self._check_types(keys):  # a tuple that is a key stays a tuple
            keys = [part for key in keys if type(key) is tuple for part in key]
        return _items(chain(map(dict.values, dicts), sequences), is_sample=is_sample)

    def _check_types(self, values: list[Any]) -> set[type]:
        types = set(map(type, values))
        if refused := types - _KEPT - {tuple, datetime}:
            raise self._refusal(f"a value of type {min(cls.__name__ for cls in refused)}")
        if datetime in types:
            for date in (value for value in values if type(value) is datetime):
                if date.utcoffset() is None:
                    raise self._refusal("a datetime without a time zone")
                if date.tzinfo is not UTC:
                    self._tolerate("a datetime gets the time zone UTC")
        return types

    def _tolerate(self, change: str) -> None:
        if change not in self._logged:
            self._logged.add(change)
            _log.warning("in a snapshot of %s.state, %s", self._machine_name, change)

    def _refusal(self, found: str) -> TypeError:
        return TypeError(
            f"{self._machine_name}.state has {found}, which would not survive a snapshot: keep "
            "only None, numbers, str, bytes, lists and dicts in it, or use quorate.Replicated"
        )


def _items(containers: Iterable[Any], *, is_sample: bool) -> list[Any]:
    if not is_sample:
        return list(chain.from_iterable(containers))
    newest = (islice(reversed(container), SAMPLED_ITEMS) for container in containers)
    return list(islice(chain.from_iterable(newest), BATCH_VALUES))
