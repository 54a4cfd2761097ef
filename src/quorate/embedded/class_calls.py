"""Turns a call of a method into a call of the node, and the reply into its result."""

from collections.abc import Callable
from typing import Any, NamedTuple

from quorate.classes.calls import CommandCall
from quorate.classes.errors import VersionNotInForceError
from quorate.classes.host import ClassHost
from quorate.client.core.errors import CommandError
from quorate.node.local.call import LocalCall


class PreparedCall(NamedTuple):
    """A checked and encoded call.

    Attributes:
        call: what the node gets.
        name: what errors call it, such as `Bank.transfer`.
        since: the version of the class that it needs.
    """

    call: LocalCall
    name: str
    since: int


class ClassCalls:
    """Prepares the calls of one class. Any thread may use it.

    Args:
        host: the class.
        max_command_bytes: the limit on an encoded command.

    Attributes:
        version: a version that is known to be in force, or to have been.
    """

    def __init__(self, host: ClassHost, *, max_command_bytes: int) -> None:
        self.version = 1
        self._host = host
        self._max_command_bytes = max_command_bytes

    def prepare(
        self, method: Callable[..., object], args: tuple[object, ...], kwargs: dict[str, object]
    ) -> PreparedCall:
        """Checks and encodes a call.

        Raises:
            TypeError: it is no command or query of the class, or the arguments do not fit.
            CommandError: the arguments of a command are too large.
        """
        encoded = self._host.prepare(method, args, kwargs)
        name = f"{self._host.definition.name}.{encoded.name}"
        if not isinstance(encoded, CommandCall):
            return PreparedCall(LocalCall(query=encoded), name, encoded.since)
        if len(encoded.data) > self._max_command_bytes:
            raise CommandError(
                f"{name} was not executed: its arguments take {len(encoded.data):,} bytes, and the "
                f"limit is {self._max_command_bytes:,}. Pass the data in several calls, or raise "
                "`max_value_bytes` in the node's settings"
            )
        return PreparedCall(LocalCall(command=encoded.data), name, encoded.since)

    def check_query(self, prepared: PreparedCall) -> None:
        """Raises `TypeError` unless the call is a query."""
        if prepared.call.command is not None:
            raise TypeError(f"wait_until needs a query, and {prepared.name} is a command")

    def check_version(self, prepared: PreparedCall, version: int) -> None:
        """Raises `VersionNotInForceError` if the call needs a later version than this one."""
        self.version = version
        if prepared.since > version:
            raise VersionNotInForceError(
                f"{prepared.name} was not executed: it needs version {prepared.since} of the "
                f"class, and version {version} is in force until every member runs a later one"
            )

    def result_of(self, call: LocalCall) -> Any:  # noqa: ANN401 - typed by the handle
        """Returns the result of an answered call, or raises the exception of its method."""
        return self._host.result_of(call.result)
