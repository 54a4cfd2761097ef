"""A simulated client that follows a script on each of its connections."""

import random
from collections.abc import Callable, Generator, Sequence
from functools import partial

from quorate.testing.simulator.machines.network import ClientStream, Dial
from quorate.testing.simulator.machines.scheduler import Scheduler
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_command

Script = Generator[Sequence[str] | int, list[ReceivedReply], None]
"""Yields commands to send together, and gets their replies; or yields the longest time of a pause.
It is dropped when its connection breaks, and its end closes the connection."""

_RECONNECT_US = 100_000


class ScriptedClient:
    """Connects to one server after another.

    Args:
        new_script: returns the script for a connection to an address.
        servers: the client addresses of the nodes.
        dial: connects to a node.
        scheduler: virtual time.
        rng: draws servers and pauses.
    """

    def __init__(
        self,
        new_script: Callable[[str], Script],
        *,
        servers: list[str],
        dial: Dial,
        scheduler: Scheduler,
        rng: random.Random,
    ) -> None:
        self._new_script = new_script
        self._servers = servers
        self._dial = dial
        self._scheduler = scheduler
        self._rng = rng
        self._stopped = False
        self._stream: ClientStream | None = None
        self._script: Script | None = None
        self._parser = ReplyParser()
        self._replies: list[ReceivedReply] = []
        self._awaited = 0

    @property
    def is_idle(self) -> bool:
        return self._stream is None

    def start(self) -> None:
        if not self._stopped:
            address = self._rng.choice(self._servers)
            self._script = self._new_script(address)
            self._stream = self._dial(address, self)

    def stop(self) -> None:
        self._stopped = True

    def break_connection(self) -> None:
        if self._stream is not None:
            self._stream.close()

    def _advance(self, script: Script | None, replies: list[ReceivedReply]) -> None:
        if script is None or script is not self._script:
            return
        assert self._stream is not None
        try:
            step = script.send(replies) if replies else next(script)
        except StopIteration:
            step = None
        if step is None or self._stopped:
            self._stream.close()
        elif isinstance(step, int):
            self._scheduler.after(self._rng.randrange(1, step), partial(self._advance, script, []))
        else:
            self._awaited, self._replies = len(step), []
            self._stream.send_to_server(b"".join(encode_command(*line.split(" ")) for line in step))

    # ------------------------------------------------------------------ called by its stream

    def connected(self) -> None:
        self._parser = ReplyParser()
        self._advance(self._script, [])

    def data_received(self, data: bytes) -> None:
        self._replies += self._parser.receive(data)
        if len(self._replies) == self._awaited:
            self._advance(self._script, self._replies)

    def connection_lost(self) -> None:
        self._stream = self._script = None
        self._scheduler.after(self._rng.randrange(1, _RECONNECT_US), self.start)
