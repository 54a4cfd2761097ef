"""Sends commands to the cluster until they are answered, and repeats only what is safe."""

import random
from typing import Any

from quorate.client.core.errors import (
    Meaning,
    NotExecutedError,
    OutcomeUnknownError,
    ReplyLostError,
    SessionExpiredError,
    code_of,
    is_busy,
    meaning_of,
)
from quorate.client.core.pipelines.failover import Failover, NoRouteError
from quorate.client.core.pipelines.known_cluster import BatchSession, KnownCluster
from quorate.client.core.pipelines.steps import StepResult, Steps, Words
from quorate.protocol.integers import MAX_TOKEN

_UNKNOWN = "the outcome is unknown: each write of this call is executed once or not at all"
_MOVED = "the cluster was replaced by a restored one, which may lack them"


def flatten_commands(commands: list[Words]) -> Words:
    """Returns the commands as one list, each preceded by its length."""
    row: Words = []
    for arguments in commands:
        row.append(b"%d" % len(arguments))
        row += arguments
    return row


class Sender:
    """Sends the commands of one connection, and tracks whether they may have been executed."""

    def __init__(self, cluster: KnownCluster, failover: Failover, rng: random.Random) -> None:
        self._cluster = cluster
        self._failover = failover
        self._rng = rng
        self.begin()

    def begin(self) -> None:
        """Begins a call."""
        self._has_written = False  # an answered command of the call may have changed something
        self._had_written = False  # before the last attempt
        self._is_in_doubt = False  # an unanswered one may have, or may later
        self._generation = self._failover.generation  # of the cluster that the call has used last

    def error_for(self, failure: NoRouteError) -> Exception:
        """Returns the exception that states the outcome of a call that ends here."""
        if self._has_written or self._is_in_doubt:
            return OutcomeUnknownError(f"{_UNKNOWN} ({failure})")
        return failure.refusal or NotExecutedError(f"the call was not executed ({failure})")

    def _link(self) -> Steps[None]:
        """Finds a node. The writes of one call never go to two clusters."""
        yield from self._failover.link()
        if self._failover.generation != self._generation and (
            self._has_written or self._is_in_doubt
        ):
            raise NoRouteError(_MOVED)
        self._generation = self._failover.generation

    def exchange(self, commands: list[Words]) -> Steps[StepResult]:
        """Sends commands once, to a node that it finds first."""
        yield from self._link()
        return (yield from self._failover.exchange(commands))

    def read(self, commands: list[Words]) -> Steps[list[Any]]:
        """Sends commands that may be executed any number of times."""
        replies: list[Any] = []
        while True:
            answered = len(replies)
            result = yield from self.exchange(commands[answered:])
            cause = result.failure
            for reply in result.replies:
                if is_busy(reply):
                    cause = reply
                    break
                replies.append(reply)
            if len(replies) > answered:
                self._failover.note_progress()
            if cause is None:
                return replies
            if result.is_refusal:
                raise NoRouteError(str(cause), cause)
            yield from self._failover.move_on(cause)

    def send_once(self, arguments: Words) -> Steps[Any]:
        """Sends a change that sessions do not support; repeats it only if it was not executed."""
        while True:
            result = yield from self.exchange([arguments])
            reply = result.failure or result.replies[0]
            if result.is_refusal:
                raise NoRouteError(str(reply), reply)
            if (result.failure and result.is_sent) or code_of(reply) == "UNKNOWN":
                raise OutcomeUnknownError(f"{_UNKNOWN} ({reply})")
            if result.failure is None and not is_busy(reply):
                self._has_written = True
                self._failover.note_progress()
                return reply
            yield from self._failover.move_on(reply)

    def write(self, commands: list[Words], watched_in: int | None = None) -> Steps[list[Any]]:
        """Sends commands as a batch of a session.

        Args:
            commands: the batch.
            watched_in: for a transaction, `Failover.generation` at its `WATCH`. It is not sent to
                a successor cluster, but answered as if a watched key had changed.
        """
        yield from self._link()
        idle = self._cluster.idle_sessions(self._failover.user)
        session = idle.borrow(self._failover.now)
        try:
            while True:
                if session is None:
                    session = yield from self._open_session()
                replies = yield from self._write_in(session, commands, watched_in)
                if replies is not None:
                    return replies
                session = None
                if self._is_in_doubt:
                    raise SessionExpiredError(f"{_UNKNOWN} (its session has expired)")
        finally:
            # Also after a cancellation: the next batch has later numbers, and so fences this one.
            if session is not None:
                idle.append(session)

    def attempt(self, arguments: Words) -> Steps[Any]:
        """Sends a write that has changed nothing if its reply is nil or an error."""
        self._had_written = self._has_written
        (reply,) = yield from self.write([arguments])
        if reply is None or isinstance(reply, Exception):
            self._has_written = self._had_written
        return reply

    def undo(self, arguments: Words) -> Steps[Any]:
        """Sends the write that undoes the last attempt."""
        self._has_written = True
        (reply,) = yield from self.write([arguments])
        self._has_written = self._had_written
        return reply

    def _open_session(self) -> Steps[BatchSession]:
        token = self._rng.randint(1, MAX_TOKEN)
        while True:
            result = yield from self.exchange([[b"QUORATE.OPEN", b"%d" % token]])
            reply = result.failure or result.replies[0]
            if isinstance(reply, int):
                return BatchSession(reply, token, result.now)
            yield from self._failover.move_on(reply)

    def _write_in(
        self, session: BatchSession, commands: list[Words], watched_in: int | None
    ) -> Steps[list[Any] | None]:
        """Returns the replies; None if the session has expired."""
        first_seq, session.used_at = session.next_seq, self._failover.now
        session.next_seq += len(commands)
        replies: list[Any] = []
        while rest := commands[len(replies) :]:
            yield from self._link()
            if watched_in not in {None, self._generation}:
                return [None]
            seq = first_seq + len(replies)
            head = [b"QUORATE.BATCH", b"%d" % session.id, b"%d" % session.token, b"%d" % seq]
            result = yield from self._failover.exchange([head + flatten_commands(rest)])
            if result.failure is not None:
                self._is_in_doubt |= result.is_sent
                yield from self._failover.move_on(result.failure)
                continue
            (reply,) = result.replies
            if isinstance(reply, list):
                replies += reply[1:]
                # The node may have submitted the batch twice, and the copy may get further.
                self._has_written, self._is_in_doubt = True, len(replies) < len(commands)
                self._failover.note_write()
                continue
            code = code_of(reply)
            match meaning_of(code):
                case Meaning.SESSION_EXPIRED:
                    return None
                case Meaning.INVALID if code == "EXECUTED":
                    raise ReplyLostError(f"{reply}; later writes of the call once or not at all")
                case Meaning.INVALID if not self._is_in_doubt:
                    return [reply] * len(commands)
                case Meaning.INVALID | Meaning.SESSION_MISUSED:
                    raise OutcomeUnknownError(f"{_UNKNOWN} (sending it again was refused: {reply})")
                case meaning:
                    self._is_in_doubt |= meaning is Meaning.UNKNOWN
                    yield from self._failover.move_on(reply)
        return replies
