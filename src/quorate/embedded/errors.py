"""Builds the exception for an unanswered call, which says whether the call may take effect."""

from quorate.classes.errors import VersionNotInForceError
from quorate.client.core.errors import (
    NotExecutedError,
    OutcomeUnknownError,
    SessionExpiredError,
    UnavailableError,
)
from quorate.node.features.local_calls import CallEnding, LocalCall


class NodeStoppedError(NotExecutedError):
    """The node is not running, so the call was not executed.

    If an error such as a disk failure stopped the node, that error is the `__cause__`.
    """


def describe_outcome(call: LocalCall) -> str:
    """Describes a call's outcome. Another thread may use this while the call is in progress."""
    ending = call.ending
    if call.command is None:
        return "was not answered"
    if ending is CallEnding.ANSWERED:
        return "was executed"
    if ending is CallEnding.NOT_EXECUTED:
        return "was not executed and never will be"
    if ending is CallEnding.SESSION_EXPIRED:
        return "was executed once or never will be"
    return "may take effect, at most once"


def error_of(call: LocalCall, name: str, reason: str, *, is_stopped: bool) -> Exception:
    """Returns the exception for a call that was not answered.

    Args:
        name: the call's name in the message.
        reason: why the call ended.
    """
    kind: type[Exception]
    if call.lacks_version:
        kind = VersionNotInForceError
    elif call.ending is CallEnding.SESSION_EXPIRED:
        kind = SessionExpiredError
        reason = "this node was partitioned for so long that no node knows the outcome any more"
    elif call.command is not None and call.ending is not CallEnding.NOT_EXECUTED:
        kind = OutcomeUnknownError
    elif is_stopped:
        kind = NodeStoppedError
    else:
        kind = UnavailableError if call.command is None else NotExecutedError
    return kind(f"{name} {describe_outcome(call)}: {call.refusal or reason}")
