"""The exceptions that client calls raise, and the mapping from the protocol's error codes.

Every exception says whether the operation was executed. After a `NotExecutedError`, it was not
executed and never will be. After an `OutcomeUnknownError`, it was executed once or not at all, and
the client cannot tell which. Only `LockLostError` describes a lock instead of a call.
"""

import enum

from quorate.protocol.overload import SLOW_WRITE
from quorate.protocol.replies import UNDONE, ErrorReply


class ClerkError(Exception):
    """Base class of `NotExecutedError`, `OutcomeUnknownError` and `LockLostError`."""

    reply: ErrorReply | None = None
    """The node's error reply, if this exception was created from one."""


class NotExecutedError(ClerkError):
    """The operation was not executed and never will be. It is safe to retry."""


class CommandError(NotExecutedError):
    """The nodes reject the command, for example because its value is too large.

    Retrying with the same arguments does not help. The message starts with the node's error: `ERR
    ...`, or `WRONGTYPE ...` if the key holds another type. The Clerk itself rejects a key or value
    that is too large for any node.
    """


class NotPendingError(NotExecutedError):
    """A transaction acknowledges a stream entry that is not pending, so it has written nothing.

    Usually another consumer has claimed the entry and finished it.
    """


class OutOfMemoryError(NotExecutedError):
    """The data has reached `maxmemory`. Reads and removals still work."""


class AccessError(NotExecutedError):
    """The Clerk was denied access, or lacks a permission. Retrying does not help."""


class AuthenticationError(AccessError):
    """The nodes require a password, or reject this user or password."""


class NoPermissionError(AccessError):
    """The user may not use this command or key."""


class TlsError(AccessError):
    """A certificate is not trusted, or only one side uses TLS."""


class WrongClusterError(NotExecutedError):
    """The client's cluster is unavailable, and another cluster answers at one of its addresses.

    The client recovers when its own cluster is available again. To use the other cluster, create a
    new client with only that cluster's addresses.
    """


class UnavailableError(NotExecutedError):
    """No node answered the read before its deadline. Reads change nothing."""


class TooManySessionsError(NotExecutedError):
    """The cluster stayed at its session limit until the deadline. Every write needs a session."""


class TooManyCallsError(NotExecutedError):
    """The call was rejected immediately: `ClerkSettings.max_calls` calls are in progress."""


class LockTimeoutError(NotExecutedError):
    """The lock did not become free within the timeout. The caller leaves the lock's queue."""


class LockLostError(ClerkError):
    """The lock is not held any more, so another contender may hold it.

    A transaction that raises this has written nothing.
    """


class NoSuchFeedError(NotExecutedError):
    """No feed covers the prefix, or the reader's feed was deleted."""


class PositionTooOldError(NotExecutedError):
    """The feed does not contain all changes after a position. Start again from a `listing`."""


class StaleMirrorError(NotExecutedError):
    """A mirror is older than its `max_age`, cannot read its feed, or is closed."""


class OutcomeUnknownError(ClerkError):
    """The write was executed once or not at all, and the client cannot tell which.

    To find out, read the key through the same Clerk. The answer is final, because the Clerk first
    ensures that the write cannot take effect after the read.
    """


class SessionExpiredError(OutcomeUnknownError):
    """The session expired after the write had been sent more than once.

    The record of whether the write was executed expired with the session. The nodes will not
    execute the write in the future.
    """


class ReplyLostError(OutcomeUnknownError):
    """The write was executed once, but the nodes did not keep its reply."""


class PartlyExecutedError(OutcomeUnknownError):
    """A write in a transaction failed on the nodes, but the other writes were executed once."""


class ScriptError(OutcomeUnknownError):
    """A script ran once and failed, or does not compile. The message is the script's error.

    If the script itself caused the error, its earlier writes stay in effect. If the script hit a
    limit, all its writes are rolled back.
    """


class SessionMisusedError(OutcomeUnknownError):
    """Another application writes in the Clerk's session, and used this write's sequence number."""


class Meaning(enum.Enum):
    """What an error code says about the request that it answers, and what the client does next.

    "Not executed" means that this particular attempt was not executed and never will be.
    """

    INVALID = enum.auto()
    """Not executed, and a retry would not help. The error is reported to the caller."""
    TRY_ELSEWHERE = enum.auto()
    """Not executed. The client retries, preferably at another node."""
    TRY_LATER = enum.auto()
    """Not executed, and every node would reject the request now. The client retries later."""
    SESSION_EXPIRED = enum.auto()
    """Not executed, and neither is anything else sent in this session from now on."""
    SESSION_MISUSED = enum.auto()
    """Rejected because another application has written in the session. Reported to the caller."""
    UNKNOWN = enum.auto()
    """The request may have been executed, or may still be. The client retries, preferably at
    another node.
    """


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
    "DIVERGED": (Meaning.INVALID, NotExecutedError),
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
"""The substitute reply for requests that the node never read; see `ends_connection`."""
_BUSY = (
    "UNAVAILABLE the read",
    "UNAVAILABLE invalid username",
    "NOTLEADER ",
    "NOTEXECUTED it",
    "TRYAGAIN too many",
)
"""The prefixes of a busy node's errors. The code alone could also come from a script's error."""
_LACKING_OPERATION = ("ERR unknown command", "ERR syntax error")
"""The Clerk sends only valid commands, so these errors mean that the feature level is too low."""
_TOO_LARGE = tuple(
    f"{what} exceeds maximum" for what in ("key", "request", "string", "transaction")
)


def ends_connection(refusal: ErrorReply) -> bool:
    """Whether the node stops reading from the connection after this error.

    For example, that happens after a large request at feature level 1.
    """
    return refusal.code == "ERR" and refusal.text.startswith("Protocol error")


def is_undone(refusal: ErrorReply) -> bool:
    """Whether a transaction or script hit a limit, and was rolled back."""
    return refusal.code == "ERR" and refusal.text.startswith(UNDONE)


def is_too_large(refusal: ErrorReply) -> bool:
    """Whether a request was rejected because of its size."""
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
    """Whether the node did not execute the command, but another node or a later retry might."""
    return isinstance(reply, ErrorReply) and str(reply).startswith(_BUSY)


def is_slow_write(refusal: ErrorReply) -> bool:
    """Whether a node has returned a slow write, so that it does not delay other requests."""
    return refusal.code in {"WINDOW", "NOTEXECUTED"} and refusal.text.startswith(SLOW_WRITE)


def is_error(reply: object) -> bool:
    """Whether a reply is an error. A parser may turn an error inside an array into an exception."""
    return issubclass(type(reply), (ErrorReply, Exception))  # `isinstance` is slow to say no


def meaning_of(code: str) -> Meaning:
    """Returns what an error code means; `Meaning.UNKNOWN` for a code that is not in the table."""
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
