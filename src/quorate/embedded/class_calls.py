"""Turns a call of a method into a call of the node, and the reply into its result."""

from collections.abc import Callable
from typing import Any

from quorate.classes.calls import CommandCall
from quorate.classes.host import ClassHost
from quorate.client.core.errors import CommandError
from quorate.node.local.call import LocalCall


class ClassCalls:
    """Prepares the calls of one class. Any thread may use it.

    Args:
        host: the class.
        max_command_bytes: the limit on an encoded command.
    """

    def __init__(self, host: ClassHost, *, max_command_bytes: int) -> None:
        self._host = host
        self._max_command_bytes = max_command_bytes

    def prepare(
        self, method: Callable[..., object], args: tuple[object, ...], kwargs: dict[str, object]
    ) -> tuple[LocalCall, str]:
        """Checks and encodes a call.

        Returns:
            The call, and its name in errors, such as `Bank.transfer`.

        Raises:
            TypeError: it is no command or query of the class, or the arguments do not fit.
            CommandError: the arguments of a command are too large.
        """
        encoded = self._host.prepare(method, args, kwargs)
        name = f"{self._host.definition.name}.{encoded.name}"
        if not isinstance(encoded, CommandCall):
            return LocalCall(query=encoded), name
        if len(encoded.data) > self._max_command_bytes:
            raise CommandError(
                f"{name} was not executed: its arguments take {len(encoded.data):,} bytes, and the "
                f"limit is {self._max_command_bytes:,}. Pass the data in several calls, or raise "
                "`max_value_bytes` in the node's settings"
            )
        return LocalCall(command=encoded.data, since=encoded.since), name

    def needs_own_run(self, call: LocalCall) -> bool:
        """Whether the reply is an exception of a command that this node has yet to execute.

        The leader's reply lacks the traceback and Python's own wording, which this node adds from
        its own run. After any query it has had that run.
        """
        return self._host.replies.lacks_origin(call.result)

    def result_of(self, call: LocalCall) -> Any:  # noqa: ANN401 - typed by the handle
        """Returns the result of an answered call, or raises the exception of its method."""
        return self._host.result_of(call.result)
