"""The base of the plain clients that stay connected while nothing is answered."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial

from quorate.testing.simulator.machines.stream import ClientStream
from quorate.testing.simulator.workloads.queues.calls import PAUSE_US, QueueRun
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_command

_RECONNECTS_US = (10_000, PAUSE_US)
"""The longest pause between connections. A quick client meets nodes that replay their logs."""


class ListeningClient(ABC):
    """Has one connection at a time. After `stop` it keeps that one, and makes no other.

    Args:
        run: the surroundings.
        servers: the addresses from which it draws one for each connection.

    Attributes:
        address: of the present or last connection.
    """

    def __init__(self, run: QueueRun, servers: list[str]) -> None:
        self.address = servers[0]
        self._run = run
        self._servers = servers
        self._reconnect_us = run.rng.choice(_RECONNECTS_US)
        self._stream: ClientStream | None = None
        self._parser = ReplyParser()
        self._stopped = False

    @property
    def is_idle(self) -> bool:
        return True

    def start(self) -> None:
        if not self._stopped:
            self.address, self._parser = self._run.rng.choice(self._servers), ReplyParser()
            self._stream = self._run.dial(self.address, self)

    def stop(self) -> None:
        self._stopped = True

    def break_connection(self) -> None:
        if self._stream is not None:
            self._stream.close()

    def _send(self, *lines: str) -> None:
        assert self._stream is not None
        self._stream.send_to_server(b"".join([encode_command(*line.split()) for line in lines]))

    def _later(self, action: Callable[[], None], within_us: int = PAUSE_US) -> None:
        """Runs an action after a drawn time, unless the client stops or its connection ends."""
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
        """Drops what belongs to a connection that has ended."""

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
