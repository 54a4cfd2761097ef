"""A replicated class on one node: what its callers and its successive machines share."""

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from typing import Any, NamedTuple

from quorate.classes.calls import CommandCall, Invocation, QueryCall, decode_call, encode_call
from quorate.classes.replicated import Replicated, definition_of
from quorate.classes.replies import ReplyCodec


class Incident(NamedTuple):
    """A mistake in the user's class that no caller learns of.

    Attributes:
        kind: "timer" or "upgrade" if that has raised; "state" if the state has a wrong value.
        method: the name of the method that has raised, or after which the value was found.
    """

    kind: str
    method: str
    error: BaseException

    def __str__(self) -> str:
        if self.kind == "state":
            return f"the state has a wrong value after {self.method}(): {self.error}"
        return f"the {self.kind} {self.method}() has raised {self.error!r}"


Around = Callable[[Any, Invocation], AbstractContextManager[object]]
"""Takes the user's object; the method runs in the `with`, and its exception passes through."""


class ClassHost:
    """Turns calls into bytes, and replies into results. Any thread may do both.

    Args:
        cls: the user's class.
        report: is told of each incident, by the thread that applies the log.
        around: lets the simulator watch each invocation.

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
        self.replies = ReplyCodec(self.definition.reply_codec)
        self._check_initial_state()

    def _check_initial_state(self) -> None:
        definition = self.definition
        first, second = definition.cls(), definition.cls()
        definition.check_state(first)
        for name in definition.attributes:
            one, other = (definition.codec.encode(getattr(each, name)) for each in (first, second))
            if one != other:
                raise TypeError(
                    f"the initial value of {definition.name}.{name} varies, so nodes would "
                    "differ: set it in a command"
                )

    def prepare(
        self, method: object, args: tuple[Any, ...], kwargs: Mapping[str, Any]
    ) -> CommandCall | QueryCall:
        """Checks and encodes a call of `Class.method`, or raises `TypeError`."""
        declared = self.definition.method_of(method)
        arguments = declared.encode(args, kwargs)
        call = CommandCall if declared.is_command else QueryCall
        return call(declared.name, arguments.since, encode_call(declared.name, arguments))

    def result_of(self, reply: bytes) -> Any:  # noqa: ANN401 - the caller knows the type
        """Returns the result of a command or query, or raises its exception."""
        return self.replies.result_of(reply)

    def describe(self, data: bytes) -> str:
        """Returns an encoded call as text, such as `transfer('a', 'b', 5)`."""
        name, arguments = decode_call(data)
        return str(Invocation("command", name, *self.definition.decode(arguments)))
