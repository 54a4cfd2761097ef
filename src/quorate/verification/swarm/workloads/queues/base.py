"""Shared code for the `--queues` clients: error classification, and a long-lived connection."""

from abc import abstractmethod
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from quorate.protocol.replies import ErrorReply
from quorate.simulator.checks.history import NumberedWrite
from quorate.simulator.machines.network import ClientStream
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.base import ConnectingClient, Workload
from quorate.wire.resp_client import ReceivedReply, encode_command

PAUSE_US = 100_000
"""The longest pause between two calls of a client."""
RECONNECTS = 0.1
"""The fraction of calls after which a client reconnects to another server."""

_REFUSALS = frozenset({"NOTEXECUTED", "NOTLEADER", "UNAVAILABLE", "OOM"})
_UNKNOWN = frozenset({"UNKNOWN", "EXECUTED"})


class DrawnCall(NamedTuple):
    """A command as space-separated words, and the callback for its reply."""

    line: str
    end: Callable[[Any], None]


def error_code(reply: object) -> str:
    """Returns the code of an error from a parser or a client's core; empty for other replies."""
    return str(reply).partition(" ")[0] if isinstance(reply, ErrorReply | Exception) else ""


class QueueRun(Workload):
    """The part of `QueueWorkload` that its clients use."""

    name = "queues"

    def end_write(self, write: NumberedWrite, reply: object) -> None:
        if error_code(reply):
            write.is_refused = self.is_refusal(reply)
        else:
            write.ended = min(write.ended, self.now)

    def is_refusal(self, reply: object) -> bool:
        """Whether a reply says that nothing was executed.

        Raises:
            HistoryError: the reply is an error that the injected faults cannot explain.
        """
        code = error_code(reply)
        if not code or code in _UNKNOWN:
            return False
        if code in _REFUSALS or self.is_too_early(code) or "raise maxmemory" in str(reply):
            return True
        raise HistoryError(f"a call was answered {reply!r}")

    def has_failed(self, reply: object) -> bool:
        """Whether a reply is an error; raises like `is_refusal`."""
        return self.is_refusal(reply) or bool(error_code(reply))


_RECONNECTS_US = (10_000, PAUSE_US)
"""The maximum pauses before reconnecting. A fast client finds nodes still replaying their logs."""


class ListeningClient(ConnectingClient):
    """A plain client that stays connected while it waits for data, even after `stop`."""

    def __init__(self, run: QueueRun, servers: list[str] | None = None) -> None:
        super().__init__(run.setup(servers))
        self._run = run
        self._reconnect_us = run.rng.choice(_RECONNECTS_US)

    def _send(self, *lines: str) -> None:
        assert self._stream is not None
        self._stream.send_to_server(b"".join([encode_command(*line.split()) for line in lines]))

    def _later(self, action: Callable[[], None], within_us: int = PAUSE_US) -> None:
        """Runs an action after a random delay, unless the client stops or disconnects first."""
        delay_us = self._run.rng.randrange(1, within_us)
        self._run.scheduler.after(delay_us, partial(self._act, self._stream, action))

    def _act(self, stream: ClientStream | None, action: Callable[[], None]) -> None:
        if stream is self._stream and not self._stopped:
            action()

    @abstractmethod
    def _receive(self, reply: ReceivedReply) -> None:
        """Handles a reply or a push."""

    @abstractmethod
    def _forget_connection(self) -> None:
        """Discards the state of a closed connection."""

    # ------------------------------------------------------------------ called by its stream

    @abstractmethod
    def connected(self) -> None:
        """Sends the first commands."""

    def data_received(self, data: bytes) -> None:
        for reply in self._parser.receive(data):
            self._receive(reply)

    def connection_lost(self) -> None:
        self._stream = None
        self._forget_connection()
        self._later(self.start, self._reconnect_us)
