"""Runs the `quorate` command inside the test's process, where the process is not the subject.

That saves the start of Python. Tests of signals and of real streams use `tests.support.running`.
"""

import contextlib
import io
import os
import signal
import subprocess
import sys

from tests.support import running

from quorate.cli.main import prepare_streams, run


def quorate(*arguments, stdin=b"", env=None):
    """Runs `quorate ARGUMENTS...` to its end, and returns what `subprocess.run` would."""
    if arguments[:1] in {("serve",), ("up",)}:  # they replace their process's streams
        return running.quorate(*arguments, stdin=stdin, env=env)
    arguments = list(map(str, arguments))
    with _variables(env or {}), _own_signal_handlers(), _streams(stdin) as (stdout, stderr):
        prepare_streams()
        try:
            status = run(arguments)
        except SystemExit as end:
            status = end.code or 0
    return subprocess.CompletedProcess(arguments, status, _written(stdout), _written(stderr))


def quorate_text(*arguments, stdin=""):
    """Like `quorate`, but its input and output are text."""
    ended = quorate(*arguments, stdin=stdin.encode())
    ended.stdout, ended.stderr = ended.stdout.decode(), ended.stderr.decode()
    return ended


@contextlib.contextmanager
def _variables(added):
    before = {name: os.environ.get(name) for name in added}
    os.environ.update(added)
    try:
        yield
    finally:
        for name, value in before.items():
            if value is None:
                del os.environ[name]
            else:
                os.environ[name] = value


@contextlib.contextmanager
def _own_signal_handlers():
    before = {number: signal.getsignal(number) for number in signal.Signals}
    try:
        yield
    finally:
        for number, handler in before.items():
            if signal.getsignal(number) != handler:
                signal.signal(number, handler)


class _Pipe(io.BytesIO):
    """Cannot be read twice: `quorate import` checks a file before it loads it, but not a pipe."""

    def seekable(self):
        return False


@contextlib.contextmanager
def _streams(stdin):
    before = sys.stdin, sys.stdout, sys.stderr
    streams = [io.TextIOWrapper(each, "utf-8") for each in (_Pipe(stdin), _Pipe(), _Pipe())]
    sys.stdin, sys.stdout, sys.stderr = streams
    try:
        yield streams[1:]
    finally:
        sys.stdin, sys.stdout, sys.stderr = before


def _written(stream):
    stream.flush()
    return stream.buffer.getvalue()
