"""Runs the `quorate` command as a real process, to its end or in the background."""

import contextlib
import os
import signal
import subprocess
import sys
import threading
from queue import Queue

from tests.support.eventually import HANG_S

from quorate.runtime.net.local_ports import reserve

QUORATE = (sys.executable, "-m", "quorate.cli")


def quorate(*arguments, stdin=b"", env=None):
    """Runs `quorate ARGUMENTS...` to its end."""
    return subprocess.run(
        [*QUORATE, *map(str, arguments)],
        input=stdin,
        capture_output=True,
        timeout=HANG_S,
        check=False,
        env=os.environ | {"PYTHONFAULTHANDLER": "1"} | (env or {}),
    )


def error_of(ended):
    """The one line on standard error of a command that has failed, without its prefix."""
    (line,) = ended.stderr.decode().splitlines()
    assert line.startswith("quorate: error: ")
    return line.removeprefix("quorate: error: ")


def free_base_port():
    """Finds a `--base-port` for five nodes."""
    for base in range(16_000 + os.getpid() % 4000, 30_000, 5):
        if all(reserve(base + node) and reserve(base + 1000 + node) for node in range(5)):
            return base
    raise AssertionError("no ports are free")


class Lines:
    """The lines of a process's output, read by a thread.

    Attributes:
        seen: all lines that were waited for so far.
    """

    def __init__(self, stream):
        self.seen = []
        self._queue = Queue()
        threading.Thread(target=self._read, args=(stream,), daemon=True).start()

    def _read(self, stream):
        with stream:
            for line in stream:
                self._queue.put(line.rstrip("\n"))
        self._queue.put(None)

    def wait_for(self, text):
        """Returns the next line that contains the text."""
        while (line := self._queue.get(timeout=HANG_S)) is not None:
            self.seen.append(line)
            if text in line:
                return line
        raise AssertionError(f"no line contains {text!r}: {self.seen}")


class Up:
    """A running `quorate up`.

    Attributes:
        pids: the processes of its nodes, known once it is ready.
    """

    def __init__(self, *arguments):
        self.process = subprocess.Popen(
            [*QUORATE, "up", *map(str, arguments)],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.output = Lines(self.process.stdout)
        self.pids = []

    def wait_until_ready(self):
        """Returns the client addresses of the nodes, separated by commas."""
        ready = self.output.wait_for("ready: ")
        started = [line for line in self.output.seen if ": started, pid " in line]
        self.pids = [int(line.split("pid ")[1].split(",")[0]) for line in started]
        return ready.split("clients: ")[1]

    def wait(self):
        """Waits for the end; returns the exit status and what stands on standard error."""
        status = self.process.wait(HANG_S)
        return status, self.process.stderr.read()

    def stop(self, number=signal.SIGINT):
        self.process.send_signal(number)
        assert self.wait() == (0, "")


@contextlib.contextmanager
def up(*arguments):
    """Runs `quorate up ARGUMENTS...` until the context is left."""
    running = Up(*arguments)
    try:
        yield running
    finally:
        running.process.kill()
        running.process.wait()
        running.process.stderr.close()
