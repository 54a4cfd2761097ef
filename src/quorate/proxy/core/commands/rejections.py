"""Answers the commands that the proxy could not execute, and decides what happens to later ones."""

from typing import Final

from quorate.client.core.errors import (
    AuthenticationError,
    ClerkError,
    NoPermissionError,
    OutcomeUnknownError,
    TlsError,
)
from quorate.client.core.pipelines.errors import NoRouteError, OverloadedError
from quorate.client.core.pipelines.requests import Words
from quorate.client.core.pipelines.runs import Handling, handling_of
from quorate.node.calls.replies import (
    NOT_EXECUTED,
    READ_OVERLOADED,
    READ_UNAVAILABLE,
    UNKNOWN,
    WRITE_OVERLOADED,
)
from quorate.proxy.core.connection.client import REJECTED_LOGIN, Phase, ProxyClient
from quorate.proxy.core.jobs.rules import OutagePolicy
from quorate.proxy.core.libraries.deadlines import OUT_OF_MEMORY, OUTAGE, RESENT, Rejection
from quorate.proxy.core.links.execution import DisconnectError, Exchange, Pause
from quorate.proxy.core.links.late_messages import is_message
from quorate.proxy.core.links.shared import describe_refusal
from quorate.proxy.core.stream.discarding import DiscardedCommands
from quorate.wire.resp_reply import encode_error

MAX_DISCARDING_US = 10_000_000
"""After this long, discarding ends without a pause, which a multiplexing client never makes."""
_CHECK_US = 10_000
_OVERLOAD: Final = Rejection(WRITE_OVERLOADED, READ_OVERLOADED, "overload")
_FOR_READ: Final = {
    UNKNOWN: READ_UNAVAILABLE,
    NOT_EXECUTED: READ_UNAVAILABLE,
    WRITE_OVERLOADED: READ_OVERLOADED,
}

_ALONE: Final = Handling.ALONE
_BLOCKING: Final = Handling.BLOCKING
_WRITE: Final = Handling.WRITE


# ---------------------------------------------------------------------- failed requests


def fail_command(client: ProxyClient, failure: Exception, *, is_write: bool) -> bytes:
    """Returns the reply for one command whose request has failed."""
    reply = _error_for(client, failure, is_write=is_write)
    client.shared.counters.count_error(reply, _reason_for(client, failure))
    return reply


def fail_run(
    client: ProxyClient, failure: Exception, commands: list[Words], *, is_write: bool
) -> list[bytes]:
    """Returns the replies for a run whose request has failed. A read never gets a write's error."""
    try:
        error = _error_for(client, failure, is_write=is_write)
    except DisconnectError:
        client.count_dropped(commands)
        raise
    for_read = _FOR_READ.get(error, error)
    replies = [error if handling_of(each) is _WRITE else for_read for each in commands]
    if error == NOT_EXECUTED:
        for position, command in enumerate(commands):
            if is_message(command) and client.defer_message(command):
                replies[position] = UNKNOWN
    for reply in replies:
        client.shared.counters.count_error(reply, _reason_for(client, failure))
    return replies


def _reason_for(client: ProxyClient, failure: Exception) -> str:
    if isinstance(failure, NoRouteError) and failure.refusal is not None:
        return "refused"
    return (client.pipeline.rejection or OUTAGE).reason


def _error_for(client: ProxyClient, failure: Exception, *, is_write: bool) -> bytes:
    refusal = failure.refusal if isinstance(failure, NoRouteError) else None
    if is_in_doubt := client.links.has_written or isinstance(failure, OutcomeUnknownError):
        client.pipeline.note_write()
    if refusal is None:
        reply = _error_without_node(client, failure, is_write=is_write)
    else:
        reply = _error_for_refusal(client, refusal, is_write=is_write)
    if isinstance(refusal, AuthenticationError):
        client.shared.checks.forget(client.profile.login)
        if client.profile.login:
            if client.phase is Phase.OPEN:  # else the loss of its pinned link has reported it
                client.note_closing("login", REJECTED_LOGIN)
            client.close_after_reply()
    elif client.phase is Phase.LEFT and not client.pipeline.defers_messages:
        client.close_after_reply()
    elif not isinstance(refusal, NoPermissionError | None):
        client.reject_and_close()  # this may have been its `SELECT` or `MULTI`
    return UNKNOWN if is_in_doubt else reply


def _error_without_node(client: ProxyClient, failure: Exception, *, is_write: bool) -> bytes:
    pipeline = client.pipeline
    wants_disconnect = client.habits.policy is OutagePolicy.DISCONNECT
    is_closing = client.phase is Phase.CLOSING and not pipeline.has_early_data
    if (wants_disconnect or is_closing) and not pipeline.has_written:
        raise DisconnectError  # clients reconnect, but many exit on an unknown error
    if type(failure) is NoRouteError:
        pipeline.reject_for_outage()
    elif type(failure) is OverloadedError:
        pipeline.reject(_OVERLOAD)
    if pipeline.rejection is _OVERLOAD:
        return WRITE_OVERLOADED if is_write else READ_OVERLOADED
    return NOT_EXECUTED if is_write else READ_UNAVAILABLE


def _error_for_refusal(client: ProxyClient, refusal: ClerkError, *, is_write: bool) -> bytes:
    client.shared.links.for_data.drop(client.profile)  # a new link retries without backoff
    if refusal.reply is not None and not isinstance(refusal, TlsError):
        return encode_error(refusal.reply.code, refusal.reply.text)
    client.shared.host.warn(problem := describe_refusal(refusal))
    code = "NOTEXECUTED" if is_write else "UNAVAILABLE"
    return encode_error(code if refusal.reply is None else refusal.reply.code, problem)


# ---------------------------------------------------------------------- the rest of a pipeline


def reject_waiting(client: ProxyClient, rejection: Rejection) -> list[bytes]:
    """Fails the next data commands. This must be fast, because a million may be waiting."""
    source, counters = client.input, client.shared.counters
    for_write, for_read, reason = rejection
    replies: list[bytes] = []
    is_resend, deferred = rejection is RESENT, 0
    while source.waiting and (handling := handling_of(source.first)) is not _ALONE:
        command = source.take()
        if is_message(command) and not is_resend and client.defer_message(command):
            replies.append(UNKNOWN)
            deferred += 1
        elif handling is _WRITE or (handling is _BLOCKING and command[0].upper() != b"XREAD"):
            replies.append(for_write)
        else:
            replies.append(for_read)
        if client.context.is_muted:
            break
    counters.count_error(UNKNOWN, reason, deferred)
    counters.count_error(for_write, reason, writes := replies.count(for_write))
    counters.count_error(for_read, reason, len(replies) - writes - deferred)
    return replies


def reject_discarded(client: ProxyClient, discarded: DiscardedCommands) -> Exchange[list[bytes]]:
    """Returns the next errors for discarded commands.

    The last error waits for the end of the pipeline. The client starts no new pipeline until it has
    that reply, so everything that arrives meanwhile belongs to this pipeline, and is discarded too.
    """
    error, now = OUT_OF_MEMORY.for_write, client.now()
    most = max(1, client.shared.buffers.backlog_bytes // len(error))
    for _ in range(2):  # the event loop reads all sockets between two of its turns
        yield Pause(client.now())
    has_ended = _has_ended(client, discarded, now)
    if not has_ended and discarded.unanswered <= 1:
        yield Pause(now + _CHECK_US)
        return []
    count = min(most, discarded.unanswered if has_ended else discarded.unanswered - 1)
    discarded.note_replies(count)
    client.shared.counters.count_error(error, OUT_OF_MEMORY.reason, count)
    if client.context.is_muted or not discarded.unanswered:
        client.input.stop_discarding()
        if client.context.is_muted or not discarded.settle(client.transaction):
            client.note_closing("memory", "its next commands may depend on a discarded one")
            client.close_after_reply()
    return [error] * count


def _has_ended(client: ProxyClient, discarded: DiscardedCommands, now: int) -> bool:
    source = client.input
    if not client.is_open:
        return not source.unparsed_bytes
    if not source.is_between_commands or client.output.unsent_bytes:
        return False
    return now >= min(
        source.received_at + client.pipeline.final_pause_us, discarded.began_at + MAX_DISCARDING_US
    )
