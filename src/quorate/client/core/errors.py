"""The exceptions that a call of a client can raise, and the protocol's error codes behind them.

Every exception says whether the operation was executed: after a `NotExecutedError` it was not and
never will be; after an `OutcomeUnknownError` it was executed once or not at all, and the client
cannot tell which. Only `LockLostError` is about a lock, not about one call.
"""

import enum

from quorate.protocol.replies import UNDONE, ErrorReply


class ClerkError(Exception):
    """Base class of `NotExecutedError`, `OutcomeUnknownError` and `LockLostError`."""

    reply: ErrorReply | None = None
    """The node's own error, if this stands for one."""


class NotExecutedError(ClerkError):
    """The operation was not executed and never will be. It is safe to call again."""


class CommandError(NotExecutedError):
    """The nodes refuse the command, because its value is too large for example.

    Calling again with the same arguments does not help. The text begins with the node's own:
    `ERR ...`, or `WRONGTYPE ...` if the key holds another type. A key or value that no node would
    read is refused by the Clerk itself.
    """


class OutOfMemoryError(NotExecutedError):
    """The data has reached `maxmemory`. Reads and removals still work."""


class AccessError(NotExecutedError):
    """The Clerk is refused access, or lacks a permission. Calling again does not help."""


class AuthenticationError(AccessError):
    """The nodes need a password, or refuse this user or password."""


class NoPermissionError(AccessError):
    """The user may not use this command or key."""


class TlsError(AccessError):
    """A certificate is not trusted, or only one side uses TLS."""


class WrongClusterError(NotExecutedError):
    """No node of the client's cluster serves, and another cluster answers at one of its addresses.

    The client works again when its own cluster serves again. To use the other one, make a new
    client with the addresses of that cluster only.
    """


class UnavailableError(NotExecutedError):
    """No node answered the read before its deadline. Reads change nothing."""


class TooManySessionsError(NotExecutedError):
    """The cluster had no room for another session until the deadline; every write needs one."""


class TooManyCallsError(NotExecutedError):
    """This Clerk has `ClerkSettings.max_calls` calls in progress; the call was refused at once."""


class LockTimeoutError(NotExecutedError):
    """The lock was not free within the timeout. The contender leaves the queue."""


class LockLostError(ClerkError):
    """The lock is not held any more, so another contender may hold it.

    A transaction that raises this has written nothing.
    """


class NoSuchFeedError(NotExecutedError):
    """No feed covers the prefix, or the reader's feed was deleted."""


class PositionTooOldError(NotExecutedError):
    """The feed does not have all changes after a position. Start again from a `listing`."""


class StaleMirrorError(NotExecutedError):
    """A mirror is older than its `max_age`, cannot read its feed, or is closed."""


class OutcomeUnknownError(ClerkError):
    """The write was executed once or not at all, and the client cannot tell which.

    To find out, read the key through the same Clerk. The answer is final: before the read, the
    Clerk makes sure that a write that has not been executed by then never will be.
    """


class SessionExpiredError(OutcomeUnknownError):
    """The session expired after the write had been sent more than once.

    With the session, the nodes have forgotten whether they executed the write. They will not
    execute it any more.
    """


class ReplyLostError(OutcomeUnknownError):
    """The write was executed once, and the nodes have not kept its reply."""


class PartlyExecutedError(OutcomeUnknownError):
    """A write of a transaction failed on the nodes, and its other writes were executed once."""


class ScriptError(OutcomeUnknownError):
    """A script was run once and ended with an error, or does not compile; the text is the error.

    The writes before its own error stay in effect. If it reached a limit, all are undone.
    """


class SessionMisusedError(OutcomeUnknownError):
    """Another program has used the number of this write: it writes in the Clerk's session."""


class Meaning(enum.Enum):
    """What an error code says about the request that it answers, and what the client does next.

    "Not executed" means that this sending of the request has not been executed and never will be.
    """

    INVALID = enum.auto()
    """Not executed; sending it again would not help. Reported to the caller."""
    TRY_ELSEWHERE = enum.auto()
    """Not executed. Sent again, preferably to another node."""
    TRY_LATER = enum.auto()
    """Not executed, and every node would refuse it now. Sent again after a pause."""
    SESSION_EXPIRED = enum.auto()
    """Not executed, and neither is anything else sent in this session from now on."""
    SESSION_MISUSED = enum.auto()
    """Refused because another program has written in the session. Reported to the caller."""
    UNKNOWN = enum.auto()
    """Executed or not, now or later. Sent again, preferably to another node."""


_CODES: dict[str, tuple[Meaning, type[ClerkError]]] = {
    "ERR": (Meaning.INVALID, CommandError),
    "WRONGTYPE": (Meaning.INVALID, CommandError),
    "INVALIDOBJ": (Meaning.INVALID, CommandError),
    "NOGROUP": (Meaning.INVALID, CommandError),
    "BUSYGROUP": (Meaning.INVALID, CommandError),
    "BUSYKEY": (Meaning.INVALID, CommandError),
    "UNBLOCKED": (Meaning.INVALID, CommandError),
    "NOFEED": (Meaning.INVALID, NoSuchFeedError),
    "OOM": (Meaning.INVALID, OutOfMemoryError),
    "NOAUTH": (Meaning.INVALID, AuthenticationError),
    "WRONGPASS": (Meaning.INVALID, AuthenticationError),
    "NOPERM": (Meaning.INVALID, NoPermissionError),
    "NOTEXECUTED": (Meaning.TRY_ELSEWHERE, NotExecutedError),
    "NOTLEADER": (Meaning.TRY_ELSEWHERE, NotExecutedError),
    "WINDOW": (Meaning.TRY_LATER, NotExecutedError),
    "TOOMANYSESSIONS": (Meaning.TRY_LATER, TooManySessionsError),
    "SESSIONEXPIRED": (Meaning.SESSION_EXPIRED, SessionExpiredError),
    "STALE": (Meaning.SESSION_MISUSED, SessionMisusedError),
    "MISMATCH": (Meaning.SESSION_MISUSED, SessionMisusedError),
    "EXECUTED": (Meaning.INVALID, ReplyLostError),
    "UNKNOWN": (Meaning.UNKNOWN, OutcomeUnknownError),
    "UNAVAILABLE": (Meaning.UNKNOWN, UnavailableError),  # answers reads only
}

NOT_READ = ErrorReply("NOTEXECUTED", "the server has stopped reading at an earlier request")
"""Stands for the replies after one that `ends_connection`."""
_BUSY = (
    "UNAVAILABLE the read",
    "UNAVAILABLE invalid username",
    "NOTLEADER ",
    "NOTEXECUTED it",
    "TRYAGAIN too many",
)
"""The prefixes of the errors of a busy node. The code alone could come from a script's error."""
_LACKING_OPERATION = ("ERR unknown command", "ERR syntax error")
"""The Clerk sends only valid commands, so these errors mean that the feature level is too low."""
_TOO_LARGE = tuple(
    f"{what} exceeds maximum" for what in ("key", "request", "string", "transaction")
)


def ends_connection(refusal: ErrorReply) -> bool:
    """Whether the node stops reading after the request, as for a large one at feature level 1."""
    return refusal.code == "ERR" and refusal.text.startswith("Protocol error")


def is_undone(refusal: ErrorReply) -> bool:
    """Whether a transaction or a script has reached a limit, and has changed nothing."""
    return refusal.code == "ERR" and refusal.text.startswith(UNDONE)


def is_too_large(refusal: ErrorReply) -> bool:
    """Whether a request was refused for its size."""
    return ends_connection(refusal) or (
        refusal.code == "ERR" and refusal.text.startswith(_TOO_LARGE)
    )


def access_error_of(reply: object) -> type[AccessError] | None:
    """Returns the exception for a reply that asks for a login, a permission or TLS; else None."""
    if not isinstance(reply, ErrorReply):
        return None
    if reply.code == "ERR" and reply.text.startswith("this node accepts only TLS"):
        return TlsError
    exception = exception_of(reply.code)
    return exception if issubclass(exception, AccessError) else None


def is_busy(reply: object) -> bool:
    """Whether a node has not executed a command that another node, or a later attempt, may."""
    return isinstance(reply, ErrorReply) and str(reply).startswith(_BUSY)


def is_error(reply: object) -> bool:
    """Inside an array, a parser may have made an exception of an error."""
    return isinstance(reply, (ErrorReply, Exception))


def meaning_of(code: str) -> Meaning:
    """Returns what an error code means; a code that is not in the table leaves it unknown."""
    return _CODES[code][0] if code in _CODES else Meaning.UNKNOWN


def exception_of(code: str) -> type[ClerkError]:
    """Returns the exception for a call whose final reply has this error code."""
    return _CODES[code][1] if code in _CODES else OutcomeUnknownError


def error_of(refusal: ErrorReply) -> ClerkError:
    """Returns the exception for a call that ends with this error."""
    text = str(refusal)
    if ends_connection(refusal):
        text = (
            f"ERR request exceeds maximum allowed size of this cluster ({refusal.text}): not "
            "executed. At level 1, it takes larger ones after `quorate member raise-level`"
        )
    elif is_too_large(refusal):
        text = f"{text}: not executed"
    elif text.startswith(_LACKING_OPERATION):
        text = f"{text.strip()}; the cluster has this operation after `quorate member raise-level`"
    elif refusal.code == "OOM":
        text = f"{text} Remove data, or raise the limit with `CONFIG SET maxmemory`"
    error = exception_of(refusal.code)(text)
    error.reply = refusal
    return error
