"""Publishes the messages that an outage has held up, after their publisher was answered.

Many publishers ignore the reply to `PUBLISH`. That is safe with Redis, which either delivers a
message late or disconnects its subscribers. The proxy keeps subscribers connected, so it has to
deliver the message. It answers `UNKNOWN` before the client's timeout, and keeps a *backlog* for the
connection, which it finishes in this order:

1. A request with messages that is in doubt stays with its link, until its outcome is known.
2. The session of each other write in doubt is closed, so that the write cannot follow a message
   that announces it.
3. The messages that were certainly not published are sent, in their order.

The connection's later writes wait meanwhile (`writes`).
"""

from collections import Counter, deque
from collections.abc import Generator
from functools import partial
from itertools import islice, takewhile
from typing import Any, Final, NamedTuple

from quorate.client.core.engine.route import BatchSession, Profile
from quorate.client.core.errors import is_error
from quorate.client.core.pipelines.replies import value_of
from quorate.client.core.pipelines.requests import FREELY, IN_SESSION, LinkRequest, Words
from quorate.client.core.pipelines.runs import MAX_RUN_COMMANDS, next_run
from quorate.client.core.pipelines.stages import LinkStage
from quorate.proxy.core.links.execution import WaitQueue
from quorate.proxy.core.links.shared import ProxyHost, ProxyLinks

_PUBLISHING: Final = frozenset({b"PUBLISH", b"SPUBLISH"})
_OVERHEAD_BYTES: Final = 300
_CHECK_US = 50_000
_MAX_CAUSES: Final = 8

_Steps = Generator[LinkRequest | None, Any]
"""Yields a request and receives its result, or yields None for a short pause."""


def is_message(command: Words) -> bool:
    return len(command) == 3 and command[0].upper() in _PUBLISHING


class _Message(NamedTuple):
    command: Words
    profile: Profile
    generation: int

    @property
    def size(self) -> int:
        return len(self.command[1]) + len(self.command[2]) + _OVERHEAD_BYTES


class Backlog:
    """What one connection's next message must not overtake."""

    def __init__(self) -> None:
        self.is_running = False
        self.finished = WaitQueue()
        self.unresolved: deque[LinkRequest] = deque()
        self.sessions: list[tuple[BatchSession, Profile, int]] = []
        """The sessions of its writes in doubt, each with its profile and generation."""
        self.messages: deque[_Message] = deque()


class LateMessages:
    """The backlogs of all clients, including those that have disconnected.

    Args:
        max_bytes: the limit on all messages together.
    """

    def __init__(self, host: ProxyHost, links: ProxyLinks, max_bytes: int) -> None:
        self.waiting = 0
        """The number of messages in all backlogs."""
        self.lost = 0
        self._host = host
        self._links = links
        self._free_bytes = max_bytes
        self._unreported: Counter[str] = Counter()
        self._paused: list[_Steps] = []  # one timer serves them all, because there may be thousands

    def note_unanswered(self, backlog: Backlog, write: LinkRequest) -> None:
        """Notes a write that its link has failed, or that its client has abandoned."""
        if (session := write.doubtful_session) is None:
            return
        others = [each for each in backlog.sessions if each[0].has_doubt and each[0] is not session]
        backlog.sessions = [*others, (session, write.profile, self._links.route.pin.generation)]
        if count := sum(map(is_message, write.commands)):
            self.waiting += count
            backlog.unresolved.append(write)
            self.start(backlog)

    def add(self, backlog: Backlog, command: Words, profile: Profile) -> bool:
        """Takes a message that was certainly not published. Returns False if there is no room."""
        message = _Message(command, profile, self._links.route.pin.generation)
        if message.size > self._free_bytes:
            self.note_loss("too many were waiting for the outage to end; see --max-buffer-bytes")
            return False
        self._free_bytes -= message.size
        self.waiting += 1
        backlog.messages.append(message)
        self.start(backlog)
        return True

    def start(self, backlog: Backlog) -> None:
        if not backlog.is_running:
            backlog.is_running = True
            self._host.call_later(0, partial(self._advance, self._finish(backlog), None))

    def _advance(self, steps: _Steps, result: object) -> None:
        try:
            request = steps.send(result)
        except StopIteration:
            return
        if request is not None:
            self._links.send_until_answered(request, partial(self._advance, steps))
            return
        if not self._paused:
            self._host.call_later(_CHECK_US, self._end_pause)
        self._paused.append(steps)

    def _end_pause(self) -> None:
        paused, self._paused = self._paused, []
        for steps in paused:
            self._advance(steps, None)

    def _finish(self, backlog: Backlog) -> _Steps:
        while backlog.unresolved or backlog.sessions or backlog.messages:
            if backlog.unresolved:
                yield from self._resolve(backlog, backlog.unresolved.popleft())
            elif backlog.sessions:
                yield from _fence(*backlog.sessions.pop())
            else:
                yield from self._publish(backlog.messages)
        backlog.is_running = False
        backlog.finished.wake_all()

    def _resolve(self, backlog: Backlog, write: LinkRequest) -> _Steps:
        generation = self._links.route.pin.generation
        while write.is_in_progress:
            yield None
        for position in reversed(range(len(write.commands))):
            if not is_message(command := write.commands[position]):
                continue
            if write.stage == LinkStage.IDLE:
                backlog.messages.appendleft(message := _Message(command, write.profile, generation))
                self._free_bytes -= message.size
            elif position < len(write.replies):
                self._note_outcome(write.replies[position])
            else:
                self._note_outcome(ValueError("the outcome is unknown"))

    def _publish(self, messages: deque[_Message]) -> _Steps:
        _, profile, generation = first = messages[0]
        alike = takewhile(lambda each: each[1:] == first[1:], islice(messages, MAX_RUN_COMMANDS))
        run = next_run([each.command for each in alike], 0)
        result = yield LinkRequest(run, IN_SESSION, profile, None, generation)
        for position in range(len(run)):
            self._free_bytes += messages.popleft().size
            self._note_outcome(result if isinstance(result, Exception) else result[position])

    # ------------------------------------------------------------------ losses

    def _note_outcome(self, reply: object) -> None:
        self.waiting -= 1
        if is_error(value := value_of(reply)):
            self.note_loss(str(value))

    def note_loss(self, cause: str, count: int = 1) -> None:
        self.lost += count
        is_new = cause not in self._unreported and len(self._unreported) >= _MAX_CAUSES
        self._unreported["other causes" if is_new else cause] += count

    def report_losses(self) -> bool:
        """Logs the losses since the last call. Returns whether there were any."""
        causes, self._unreported = self._unreported, Counter()
        if causes:
            counts = "; ".join([f"{count} ({cause})" for cause, count in causes.items()])
            notices = self._links.route.cluster.outages.notices
            notices.append(f"subscribers may have missed messages after an outage: {counts}")
        return bool(causes)

    def close(self) -> None:
        if self.waiting:
            self.note_loss("the proxy has stopped", self.waiting)
        self.report_losses()


def _fence(session: BatchSession, profile: Profile, generation: int) -> _Steps:
    """Waits until no earlier write of a session can still be executed."""
    while session.has_doubt and session.is_lent:  # closing it would put that batch in doubt
        yield None
    if session.has_doubt:
        session.retire()
        close = [b"QUORATE.CLOSE", session.id, session.token]
        yield LinkRequest([close], FREELY, profile, None, generation)
        session.has_doubt = False
