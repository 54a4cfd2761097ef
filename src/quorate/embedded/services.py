"""Wraps an application's class or state machine as a `Service` that a node can replicate."""

import logging
import zlib
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import msgspec

from quorate.classes.decimals import IGNORED_CONTEXT, ignores_context
from quorate.classes.host import ClassHost, Incident, QueryCall
from quorate.classes.machine import ClassMachine
from quorate.classes.versions import own_version
from quorate.kv.data.events.stream import KeyInterest
from quorate.kv.data.keyspace import KeyCounts
from quorate.kv.data.settings import DEFAULT_SETTINGS
from quorate.kv.figures import Figures
from quorate.node.service import Service
from quorate.replica.digester import OrderedHash
from quorate.replica.state_machine import StateMachine
from quorate.wire.resp_reply import RespVersion, encode_reply

_log = logging.getLogger("quorate")


class EmptyQuery:
    """A no-op query, which a caller uses to wait until its node has caught up."""


class QueryFailure(msgspec.Struct, frozen=True):
    """The answer to a query for which a state machine has raised this error."""

    error: Exception


def class_service(host: ClassHost) -> Service:
    if ignores_context(host.definition.cls):
        _log.warning("%s: %s", host.definition.name, IGNORED_CONTEXT)
    return Service(
        lambda: ServedClass(host),
        _encode_machine_reply,
        new_hash=OrderedHash,
        holds_entries=True,
        version=own_version(host.definition),
    )


def machine_service(new_machine: Callable[[], StateMachine[Any, Any]]) -> Service:
    return Service(lambda: _ServedMachine(new_machine()), _encode_machine_reply)


def log_incident(incident: Incident) -> None:
    """Logs an error in a class that is not raised to any caller."""
    _log.error("%s", incident, exc_info=incident.error)


def as_bytes(data: bytes | bytearray | memoryview) -> bytes:
    """Converts a bytearray or memoryview to bytes, since the compiled core rejects them."""
    return data if isinstance(data, bytes) else bytes(memoryview(data))


class _WithoutKeys:
    """Stubs for the `ServedMachine` methods that only the key/value store needs."""

    def listen(self) -> None:
        """Does nothing: such a machine has no events."""

    def report_keys(self, interest: KeyInterest) -> None:
        """Does nothing: such a machine has no keys."""

    def count_keys(self, counts: KeyCounts) -> None:
        """Does nothing: such a machine has no keys."""

    def take_events(self) -> tuple[()]:
        return ()

    def figures(self, *, is_entry_open: bool) -> Figures:  # noqa: ARG002 - it has no keys
        return Figures([], 0, DEFAULT_SETTINGS)


class ServedClass(ClassMachine, _WithoutKeys):
    """Adapts an application's class to the interface that a node expects."""

    def query(self, query: QueryCall | EmptyQuery, /) -> bytes:
        """Returns the reply to a query of the class."""
        return b"" if isinstance(query, EmptyQuery) else super().query(query)


class _ServedMachine[QueryT, ResultT](_WithoutKeys):
    """Wraps an application's machine. A `query` error goes to the caller and is not fatal."""

    def __init__(self, machine: StateMachine[QueryT, ResultT]) -> None:
        self.running_step = 0
        self.entry_checksum = 0
        self._machine = machine
        self._steps = 0
        self._skipped: Mapping[int, bytes] = {}

    def plan_entry(self, skipped: Mapping[int, bytes]) -> None:
        self._steps, self._skipped, self.entry_checksum = 0, skipped, 0

    def discard(self, _error: Exception) -> None:
        """Returns None, which stops the node: such a machine cannot turn an error into a reply."""

    def apply(self, command: bytes) -> bytes:
        self.running_step = self._steps = self._steps + 1
        if self._steps in self._skipped:
            _log.error("`quorate recover` has skipped a command of %d bytes", len(command))
            reply = b""
        else:
            reply = as_bytes(self._machine.apply(command))
        self.running_step = 0
        self.entry_checksum = zlib.crc32(reply, self.entry_checksum + 1)  # an empty reply counts
        return reply

    def query(self, query: QueryT, /) -> ResultT | QueryFailure:
        try:
            return self._machine.query(query)
        except Exception as error:  # noqa: BLE001 - passed on to the caller
            return QueryFailure(error)

    def snapshot(self) -> Iterator[bytes]:
        return map(as_bytes, self._machine.snapshot())

    def restore(self, section: bytes) -> None:
        self._machine.restore(section)

    def dismantle(self) -> Iterator[None]:
        return self._machine.dismantle()

    def digest(self) -> bytes:
        return self._machine.digest()


def _encode_machine_reply(reply: bytes, _version: RespVersion) -> bytes:
    return encode_reply(reply, 2)
