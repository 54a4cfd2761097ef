"""An unmodified Redis, to compare with.

It is the program that `REDIS_FOR_TESTS` names, or `build/redis/bin/redis-server`, or Debian's:
`redis-check-rdb` of the package redis-tools is a whole Redis if it is called `redis-server`.
"""

import os
import re
import shutil
import socket
import subprocess
import tempfile
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import hiredis
import pytest
from tests.node.memory_cluster import encode
from tests.support.eventually import eventually

PROGRAM = (
    os.environ.get("REDIS_FOR_TESTS")
    or shutil.which(str(Path(__file__).parents[2] / "build/redis/bin/redis-server"))
    or shutil.which("redis-check-rdb")
)


def _version():
    if PROGRAM is None:
        return 0, 0
    text = subprocess.check_output(["redis-server", "--version"], executable=PROGRAM, text=True)
    return tuple(map(int, re.findall(r"v=(\d+)\.(\d+)", text)[0]))


VERSION = _version()
"""Major and minor number; zeros without a Redis."""


def needs_redis(major=7, minor=0):
    """Returns a mark that skips a test without a Redis of at least this version."""
    reason = f"needs Redis {major}.{minor} or later: name its redis-server in REDIS_FOR_TESTS"
    return pytest.mark.skipif((major, minor) > VERSION, reason=reason)


class Redis:
    """A connection that executes one command at a time."""

    def __init__(self, path):
        self._connection = socket.socket(socket.AF_UNIX)
        self._connection.connect(str(path))
        self._reader = hiredis.Reader()

    def close(self):
        self._connection.close()

    def send(self, *words):
        """Sends a command, and leaves its reply to a later call."""
        self._connection.sendall(encode(*words))

    def execute_with(self, read, *words):
        """Returns the reply as a function reads it from a file."""
        self._connection.sendall(encode(*words))
        with self._connection.makefile("rb") as file:
            return read(file)

    def execute(self, *words):
        """Returns the reply; an error is a `hiredis.ReplyError`."""
        self._connection.sendall(encode(*words))
        return self.receive()

    def receive(self):
        """Returns the next reply or push."""
        while (reply := self._reader.gets()) is False:
            self._reader.feed(self._connection.recv(65536))
        return reply


def _listens(path):
    try:
        Redis(path).close()
    except OSError:
        return False
    return True


@contextmanager
def running_redis():
    """Runs a Redis that listens in a temporary directory; yields a function that connects."""
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "redis"
        options = ("--port", "0", "--unixsocket", str(path), "--save", "", "--dir", directory)
        with subprocess.Popen(
            ["redis-server", *options], executable=PROGRAM, stdout=subprocess.DEVNULL
        ) as process:
            try:
                eventually(lambda: _listens(path), "Redis listens")
                yield partial(Redis, path)
            finally:
                process.terminate()
