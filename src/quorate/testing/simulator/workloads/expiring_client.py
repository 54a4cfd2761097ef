"""A simulated client that sets keys with a time to live, and checks when they are gone."""

import random
from collections.abc import Callable, Sequence

from quorate.protocol.replies import ErrorReply
from quorate.testing.simulator.checks.unix_time import TimeSample, UnixTimeCheck
from quorate.testing.simulator.machines.scheduler import Scheduler
from quorate.testing.simulator.machines.stream import ClientStream, Dial
from quorate.wire.resp_client import ReceivedReply, ReplyParser, encode_command
from quorate.wire.resp_limits import ReplyLimits

_TTLS_MS = (50, 500, 3_000, 20_000)
"""The longest times to live."""
_LONGEST_WAIT_US = 3_000_000
"""Keys are read within this time, expired or not."""
_READ_AGAIN = 0.5
"""The probability that keys are read again."""
_FEW = (1, 8, 30)
CROWD = 2_500
"""The size of a crowd: more keys than two log entries can expire."""
_CROWD_TTLS_MS = (500, 2_000)
_SCANNED = 400
"""About how many keys of a crowd one command asks for."""


class ExpiringClient:
    """Sets a few keys, or a crowd that expires at once, and reads them once or several times.

    A crowd is read by `SCAN`. Each command may go to another server.

    Args:
        servers: the client addresses of the nodes.
        dial: connects to a node.
        scheduler: virtual time.
        unix_time: judges the answers.
        rng: makes all random choices.
        pause_us: the longest pause between two rounds.
        crowds: the share of rounds with a crowd.

    Attributes:
        sent: how many keys it has tried to set.
        checked: how many answers were judged.
    """

    def __init__(
        self,
        *,
        servers: list[str],
        dial: Dial,
        scheduler: Scheduler,
        unix_time: UnixTimeCheck,
        rng: random.Random,
        pause_us: int,
        crowds: float,
    ) -> None:
        self.sent = 0
        self.checked = 0
        self._servers = servers
        self._dial = dial
        self._scheduler = scheduler
        self._unix_time = unix_time
        self._rng = rng
        self._pause_us = pause_us
        self._crowds = crowds
        self._stopped = False
        self._is_over = True
        self._rounds = 0
        self._ttls_ms: dict[bytes, int] = {}
        self._written = (unix_time.now, unix_time.now)
        self._found: set[bytes] = set()
        self._scan_begun = unix_time.now
        # The commands under way, and what follows.
        self._stream: ClientStream | None = None
        self._parser = ReplyParser(ReplyLimits())
        self._commands = b""
        self._replies: list[ReceivedReply] = []
        self._awaited = 0
        self._begun = unix_time.now
        self._finish: Callable[[], None] = self.start
        self._repeat: Callable[[], None] = self.start

    @property
    def is_idle(self) -> bool:
        return self._is_over

    def stop(self) -> None:
        """Ends this client when the present keys are read."""
        self._stopped = True

    def break_connection(self) -> None:
        if self._stream is not None:
            self._stream.close()

    # ------------------------------------------------------------------ a round

    def start(self) -> None:
        """Sets the next keys."""
        self._is_over = self._stopped
        if self._is_over:
            return
        self._rounds += 1
        longest_ms = self._rng.choice(_TTLS_MS)
        if self.checked and self._rng.random() < self._crowds:
            ttls_ms = [self._rng.choice(_CROWD_TTLS_MS)] * CROWD
        else:
            count = self._rng.choice(_FEW)
            ttls_ms = [self._rng.randrange(1, longest_ms) for _ in range(count)]
        self._ttls_ms = {b"%d-%d" % (self._rounds, at): ms for at, ms in enumerate(ttls_ms)}
        self.sent += len(ttls_ms)
        commands = [("SET", key, "v", "PX", ms) for key, ms in self._ttls_ms.items()]
        self._send(commands, then=self._keys_are_set, otherwise=self.start)

    def _keys_are_set(self) -> None:
        self._written = (self._begun, self._unix_time.now)
        self._read_later()

    def _read_later(self) -> None:
        longest_us = 1_000 * max(self._ttls_ms.values())
        self._after(min(2 * longest_us, _LONGEST_WAIT_US), self._read)

    def _schedule_next(self) -> None:
        if self._rng.random() < _READ_AGAIN and not self._stopped:
            self._read_later()
        else:
            self._after(self._pause_us, self.start)

    def _read(self) -> None:
        if len(self._ttls_ms) == CROWD:
            self._found.clear()
            self._scan_begun = self._unix_time.now
            self._scan(0)
        else:
            commands = [("GET", key) for key in self._ttls_ms]
            self._send(commands, then=self._keys_are_read, otherwise=self._read)

    def _keys_are_read(self) -> None:
        for key, reply in zip(self._ttls_ms, self._replies, strict=True):
            self._check(key, is_there=reply is not None, begun=self._begun)
        self._schedule_next()

    def _scan(self, cursor: int) -> None:
        self._send(
            [("SCAN", cursor, "COUNT", _SCANNED)],
            then=self._continue_scan,
            otherwise=lambda: self._scan(cursor),
        )

    def _continue_scan(self) -> None:
        match self._replies:
            case [[bytes(cursor), list(keys)]]:
                self._found.update(key for key in keys if isinstance(key, bytes))
            case _:
                raise AssertionError(f"SCAN was answered {self._replies}")
        if int(cursor):
            self._scan(int(cursor))
            return
        for key in self._ttls_ms:
            self._check(key, is_there=key in self._found, begun=self._scan_begun)
        self._schedule_next()

    def _check(self, key: bytes, *, is_there: bool, begun: TimeSample) -> None:
        self.checked += 1
        self._unix_time.check_key(
            key, self._ttls_ms[key], written=self._written, is_there=is_there, begun=begun
        )

    # ------------------------------------------------------------------ commands

    def _after(self, longest_us: int, action: Callable[[], None]) -> None:
        self._scheduler.after(self._rng.randrange(1, longest_us + 1), action)

    def _send(
        self,
        commands: Sequence[tuple[str | bytes | int, ...]],
        *,
        then: Callable[[], None],
        otherwise: Callable[[], None],
    ) -> None:
        """Sends commands on a connection of their own to any server.

        Args:
            commands: what to send.
            then: is called when all of them were executed.
            otherwise: is called after a pause if any was not.
        """
        self._commands = b"".join([encode_command(*command) for command in commands])
        self._awaited = len(commands)
        self._replies = []
        self._parser = ReplyParser(ReplyLimits())
        self._finish, self._repeat = then, otherwise
        self._stream = self._dial(self._rng.choice(self._servers), self)

    def connected(self) -> None:
        assert self._stream is not None
        self._begun = self._unix_time.now
        self._stream.send_to_server(self._commands)

    def data_received(self, data: bytes) -> None:
        self._replies += self._parser.receive(data)
        if len(self._replies) == self._awaited:
            assert self._stream is not None
            self._stream.close()

    def connection_lost(self) -> None:
        self._stream = None
        replies = self._replies
        if len(replies) == self._awaited and not any(isinstance(r, ErrorReply) for r in replies):
            self._finish()
        else:
            self._after(self._pause_us, self._repeat)
