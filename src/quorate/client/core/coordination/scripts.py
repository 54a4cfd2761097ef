"""The keys and channels of locks, and the operations that run `lock.lua` and `leader.lua`."""

import enum
import hashlib
from collections.abc import Callable
from functools import partial
from importlib import resources
from typing import NamedTuple

from quorate.client.core.clerk.operations import Operation, script_command, script_reply
from quorate.client.core.clerk.replies import UnexpectedReplyError, integer, value_or_none
from quorate.client.core.coordination.contender import Contender, LockTerms
from quorate.client.core.errors import (
    ClerkError,
    CommandError,
    NoPermissionError,
    NotExecutedError,
    error_of,
)
from quorate.protocol.replies import ErrorReply
from quorate.wire.resp_client import ReceivedReply

LOCK_SCRIPT = resources.files(__package__).joinpath("lock.lua").read_bytes()
LEADER_SCRIPT = resources.files(__package__).joinpath("leader.lua").read_bytes()
_LOCK_SHA = hashlib.sha1(LOCK_SCRIPT, usedforsecurity=False).hexdigest().encode()

NAMES_KEY = b"quorate:locks"
GONE = "the cluster has removed it, as after a restore"


class ScriptMissingError(NotExecutedError):
    """The cluster does not have the script in its cache. Callers never see this."""


class LockAction(enum.Enum):
    ACQUIRE = b"acquire"
    TRY = b"try"
    RENEW = b"renew"
    RELEASE = b"release"


class Standing(NamedTuple):
    """A contender's status, as reported by the cluster.

    Attributes:
        state: `held`, `waiting` or `absent`.
        token: for a holder, its own token; for a waiter, the last token that the lock granted.
        wait_us: the time until the lock's earliest lease expires. It does not apply to holders.
    """

    state: bytes
    token: int
    wait_us: int


class ElectedLeader(NamedTuple):
    """The leader of an election.

    Attributes:
        value: the value that the leader passed to `lead`.
        token: the leader's fencing token. A later leader has a greater token.
    """

    value: bytes
    token: int


class LeaderReading(NamedTuple):
    """The leader, and the seconds that are left of its lease; both None if there is no leader."""

    leader: ElectedLeader | None
    lease_left_s: float | None


def lock_key(name: bytes, part: bytes) -> bytes:
    return b"quorate:lock:%b:%b" % (name, part)


def leader_channel(name: bytes) -> bytes:
    """Returns the channel that gets a message when a leader is elected or resigns."""
    return lock_key(name, b"leader")


def grants_channel(client_id: bytes) -> bytes:
    return b"quorate:grants:" + client_id


def lock_operation(
    action: LockAction, contender: Contender, *, with_source: bool
) -> Operation[Standing] | Operation[int]:
    """Builds a `lock.lua` call. A release returns 1 if the contender was a holder, else 0."""
    terms = contender.terms
    script = (b"EVAL", LOCK_SCRIPT) if with_source else (b"EVALSHA", _LOCK_SHA)
    keys = [lock_key(terms.name, part) for part in (b"holders", b"queue", b"leases")]
    call = [*script, b"4", *keys, NAMES_KEY, action.value, contender.id]
    if action is LockAction.RELEASE:
        return _operation(terms, call, integer)
    call += [b"%d" % (terms.ttl_us // 1000), b"%d" % terms.limit]
    return _operation(terms, call, _standing)


def read_leader(terms: LockTerms) -> Operation[LeaderReading]:
    keys = lock_key(terms.name, b"holders"), lock_key(terms.name, b"leases")
    return _operation(
        terms, [b"EVAL", LEADER_SCRIPT, b"2", *keys], _leader_reading, keeps_lease=False
    )


def requirement(contender: Contender) -> Operation[ClerkError | None]:
    """Builds the read with which `TransactionRun.require` checks that a lock is still held.

    The watched `holders` key changes with each grant and release, but not with a renewal or a new
    waiter. A holder whose lease has expired stays in that key until the next call on the lock. That
    is safe, because no other contender gets its place until then.
    """

    def error_unless_held(reply: ReceivedReply) -> ClerkError | None:
        if value_or_none(reply) == b"%d" % contender.token:
            return None
        return contender.lost_error("the cluster no longer has it as a holder")

    key = lock_key(contender.terms.name, b"holders")
    return Operation((b"HGET", key, contender.id), False, error_unless_held, (key,), b"hash")


def _operation[Result](
    terms: LockTerms,
    call: list[bytes],
    convert: Callable[[ReceivedReply], Result],
    *,
    keeps_lease: bool = True,
) -> Operation[Result]:
    result_of = partial(_result, terms, convert)
    return Operation(script_command(call), True, result_of, is_script=True, keeps_lease=keeps_lease)


def _result[Result](
    terms: LockTerms, convert: Callable[[ReceivedReply], Result], replies: ReceivedReply
) -> Result:
    reply = script_reply(replies)
    if isinstance(reply, ErrorReply):
        raise _error(terms, reply)
    return convert(reply)


def _error(terms: LockTerms, reply: ErrorReply) -> ClerkError:
    text = reply.text
    if reply.code == "NOSCRIPT":
        return ScriptMissingError(str(reply))
    if reply.code == "LIMIT":
        return CommandError(f"{terms} needs the same limit in all applications: {text}")
    if reply.code == "WRONGTYPE":
        keys = lock_key(terms.name, b"*").decode(errors="backslashreplace")
        return CommandError(
            f"{terms} cannot use its keys: {keys} or {NAMES_KEY.decode()} holds other data; "
            "delete or rename that key"
        )
    if "ACL failure in script" in text:
        return NoPermissionError(f'{terms}: {text}. "Locks" in the manual lists the permissions')
    if "Unknown Redis command" in text:
        return CommandError(
            f"{terms} needs feature level 7; enable it with `quorate member raise-level`"
        )
    return error_of(reply)


def _standing(reply: ReceivedReply) -> Standing:
    match reply:
        case [b"held" | b"waiting" | b"absent" as state, bytes(token), int(ms)] if token.isdigit():
            return Standing(state, int(token), ms * 1000)
    raise UnexpectedReplyError("expected a state, a token and a time")


def _leader_reading(reply: ReceivedReply) -> LeaderReading:
    match reply:
        case None:
            return LeaderReading(None, None)
        case [bytes(token), bytes(value), int(ms)] if token.isdigit():
            return LeaderReading(ElectedLeader(value, int(token)), ms / 1000)
    raise UnexpectedReplyError("expected nil, or a token, a value and a time")
