"""Formats log lines as text or JSON, and keeps stdout and stderr from blocking the process.

Writes block on a terminal after Ctrl-S, on a hung log driver and on a full pipe. They fail on a
full disk or a closed pipe. So a background thread does the writing, and callers never wait for it.
When its buffer is full, the oldest lines are dropped. Once writing works again, a notice reports
how many lines were lost.

The thread is a daemon, so it cannot prevent the process from exiting. Non-blocking descriptors are
not an alternative, because that mode affects every process that shares the open file.
"""

import atexit
import io
import json
import os
import select
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from datetime import UTC, datetime
from typing import NamedTuple, TextIO

LineFormat = Callable[[float, str, str], str]
"""Formats a Unix time in seconds, a level such as `INFO`, and a message; adds no line break."""

MAX_WAITING_BYTES = 1024 * 1024
"""The size of the buffer of each output."""
EXIT_FLUSH_S = 1.0
"""How long a process waits at exit for an output that blocks."""
RETRY_OUTPUT_S = 1.0
"""After an error, writing is retried after this time, or with the next line."""


def text_line(time_s: float, level: str, message: str) -> str:
    """Returns `TIME LEVEL MESSAGE`."""
    return f"{format_time(time_s)} {level} {message}"


def json_line(time_s: float, level: str, message: str) -> str:
    """Returns one JSON object in printable ASCII, whatever the message contains."""
    # Invalid UTF-8 arrives as lone surrogates, which strict JSON parsers refuse.
    message = message.encode(errors="backslashreplace").decode()
    return json.dumps({"time": format_time(time_s), "level": level, "message": message})


def format_time(time_s: float) -> str:
    """Returns the time in UTC with milliseconds, as in RFC 3339."""
    return datetime.fromtimestamp(time_s, UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"


def write_output_in_background(
    *, exit_flush_s: float | None = EXIT_FLUSH_S, line_format: LineFormat = text_line
) -> None:
    """Makes all further writes to `sys.stdout` and `sys.stderr` return at once.

    Args:
        exit_flush_s: how long the process waits at exit for pending output; None for no limit.
        line_format: formats the notice that lines were lost.
    """
    stdout, stderr = BackgroundOutput(sys.stdout.fileno(), line_format), None
    if not os.path.sameopenfile(sys.stdout.fileno(), sys.stderr.fileno()):
        stderr = BackgroundOutput(sys.stderr.fileno(), line_format)
    for output in (stdout, stderr):
        if output is not None:
            atexit.register(output.finish, exit_flush_s)
    # If both are one file, one thread writes both, which keeps the order.
    sys.stdout, sys.stderr = _text(stdout, sys.stdout), _text(stderr or stdout, sys.stderr)


def _text(output: BackgroundOutput, replaced: TextIO) -> TextIO:
    replaced.flush()
    return io.TextIOWrapper(
        output, encoding=replaced.encoding, errors=replaced.errors, line_buffering=True
    )


class _Piece(NamedTuple):
    time_s: float
    data: bytes


class _Gap(NamedTuple):
    """Lines that were dropped."""

    lines: int
    first_s: float
    last_s: float

    def with_piece(self, piece: _Piece) -> _Gap:
        lines = max(1, piece.data.count(b"\n"))
        return _Gap(self.lines + lines, self.first_s, piece.time_s)

    def notice(self, line_format: LineFormat) -> bytes:
        message = (
            f"{self.lines} lines were lost here, from {format_time(self.first_s)} to "
            f"{format_time(self.last_s)}: the output was not accepting writes"
        )
        return f"{line_format(time.time(), 'WARNING', message)}\n".encode()


class BackgroundOutput(io.BufferedIOBase):
    """A file whose `write` returns at once, while a thread writes in order.

    Each call of `write` is one write to the file, so that lines of several processes on one pipe
    stay whole.

    Args:
        descriptor: the open file, which the caller has to close.
    """

    def __init__(self, descriptor: int, line_format: LineFormat = text_line) -> None:
        self._descriptor = descriptor
        self._line_format = line_format
        # Its lock is re-entrant, because a destructor may write a warning at any point.
        self._changed = threading.Condition()
        self._waiting: deque[_Piece] = deque()
        self._waiting_bytes = 0
        self._gap: _Gap | None = None
        self._is_writing = False
        self._is_refused = False
        threading.Thread(target=self._run, name="output", daemon=True).start()

    @property
    def name(self) -> int:
        return self._descriptor

    def fileno(self) -> int:
        return self._descriptor

    def isatty(self) -> bool:
        return os.isatty(self._descriptor)

    def writable(self) -> bool:
        return True

    def write(self, data: bytes | bytearray | memoryview) -> int:  # type: ignore[override]
        piece = _Piece(time.time(), bytes(data))
        with self._changed:
            self._waiting.append(piece)
            self._waiting_bytes += sys.getsizeof(piece.data)
            while self._waiting_bytes > MAX_WAITING_BYTES:
                self._drop_oldest()
            self._is_refused = False
            self._changed.notify_all()
        return len(piece.data)

    def finish(self, timeout_s: float | None) -> None:
        """Waits until everything is written, a write fails, or the timeout expires."""
        with self._changed:
            self._changed.wait_for(lambda: self._is_refused or not self._has_work(), timeout_s)

    # ------------------------------------------------------------------ under the lock

    def _has_work(self) -> bool:
        return self._is_writing or self._gap is not None or bool(self._waiting)

    def _drop_oldest(self) -> None:
        piece = self._take()
        gap = self._gap or _Gap(0, piece.time_s, piece.time_s)
        self._gap = gap.with_piece(piece)

    def _take(self) -> _Piece:
        piece = self._waiting.popleft()
        self._waiting_bytes -= sys.getsizeof(piece.data)
        return piece

    # ------------------------------------------------------------------ the thread

    def _run(self) -> None:
        while True:
            self._write(self._next())

    def _next(self) -> bytes:
        with self._changed:
            self._is_writing = False
            self._changed.notify_all()
            self._changed.wait_for(self._has_work)
            self._is_writing = True
            if self._gap is not None:
                notice, self._gap = self._gap.notice(self._line_format), None
                return notice
            return self._take().data

    def _write(self, data: bytes) -> None:
        while data:
            try:
                data = data[os.write(self._descriptor, data) :]
            except BlockingIOError:  # another process has made the shared file non-blocking
                _wait_until_writable(self._descriptor)
            except OSError:  # such as a full disk or a named pipe without a reader: retry
                with self._changed:
                    self._is_refused = True
                    self._changed.notify_all()
                    self._changed.wait_for(lambda: not self._is_refused, RETRY_OUTPUT_S)


def _wait_until_writable(descriptor: int) -> None:
    poll = select.poll()
    poll.register(descriptor, select.POLLOUT)
    poll.poll()
