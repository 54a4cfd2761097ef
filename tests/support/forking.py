"""Starts nodes and proxies by forking a *warm parent*, which has already imported their modules.

Those imports take most of the CPU time of a short test. `Popen` replaces `subprocess.Popen`, and
forks only the usual `quorate serve` and `quorate proxy` with the usual environment. Any other
command gets a fresh process.

- A forked process has its parent's hash seed and addresses. To keep finding results that depend on
  them, a parent has only one running child at a time.
- The parent forks twice, and the test's process adopts the orphan. So the test can signal and wait
  for it like for any other child.
- A forked process skips Python's startup, and shares memory with its parent. Tests whose
  subject is startup, signals or memory therefore need the marker `fresh_processes`.
"""

import contextlib
import ctypes
import json
import os
import socket
import subprocess
import sys
import threading
from collections import defaultdict
from pathlib import Path

from benchmarks.harness.networks import hosts
from tests.support.running import QUORATE
from tests.support.steady import STEADY_QUORATE

from quorate.compilation import COMPILE_VARIABLE

_SET_CHILD_SUBREAPER = 36


def _for_imports(environment):
    """Returns the variables that may influence how Python starts, or what it imports."""
    harmless = "QUORATE_", "PYTEST_", "SOAK_", "PATH", "RUNTIME_DIRECTORY"
    return {
        name: value
        for name, value in environment.items()
        if name == COMPILE_VARIABLE or not name.startswith(harmless)
    }


_USUAL_ENVIRONMENT = _for_imports(os.environ)
_parents = defaultdict(list)
"""The parents for each subcommand. The one that has forked most recently is last."""
_lock = threading.Lock()
_is_allowed = [False]


@contextlib.contextmanager
def allowed(*, is_allowed):
    """Allows or forbids forking within the context. Outside it, nothing forks."""
    _is_allowed.append(is_allowed)
    try:
        yield
    finally:
        _is_allowed.pop()


class Popen(hosts.Popen):
    """A child process, which is forked from a warm parent if possible."""

    is_forked = False

    def __init__(
        self, command, *, env=None, cwd=None, process_group=None, namespaces_of=None, **options
    ):
        self._subcommand = None
        self._request = {
            "command": [*map(str, command)],
            "environment": dict(os.environ if env is None else env),
            "directory": str(Path(cwd or ".").absolute()),
            "namespaces_of": namespaces_of,
            "group": os.getpgrp() if process_group is None else process_group,
        }
        if (
            sys.platform == "linux"
            and _is_allowed[-1]
            and options.keys() <= {"stdin", "stdout", "stderr", "text"}
            and _for_imports(self._request["environment"]) == _USUAL_ENVIRONMENT
        ):
            self._subcommand = _usual_subcommand(self._request["command"])
        options |= {"env": env, "cwd": cwd, "process_group": process_group}
        super().__init__(command, namespaces_of=namespaces_of, **options)

    def _execute_child(self, *arguments):
        """Replaces the one method of the base class that creates the process."""
        if self._subcommand is None:
            super()._execute_child(*arguments)
            return
        pipes = stdin, _, _, stdout, _, stderr = arguments[10:16]
        streams = [own if fd == -1 else fd for own, fd in enumerate((stdin, stdout, stderr))]
        with _lock:
            parent = _take_free_parent(self._subcommand)
            self.pid = parent.fork(self._request, streams)
            self._child_created = self.is_forked = True
            parent.child = self
            _parents[self._subcommand].append(parent)  # a parent that has failed is not used again
        self._close_pipe_fds(*pipes)


def _usual_subcommand(command):
    """Returns `serve` or `proxy` if the command runs it with this checkout's unmodified code."""
    for program in (STEADY_QUORATE, QUORATE):
        for subcommand in ("serve", "proxy"):
            if command[: len(program) + 1] == [*program, subcommand]:
                return subcommand
    return None


def _take_free_parent(subcommand):
    """Removes and returns the parent without a running child that has forked least recently."""
    parents = _parents[subcommand]
    chosen, *spares = [each for each in parents if each.is_free] or [_WarmParent(subcommand)]
    parents[:] = [each for each in parents if each is not chosen]
    if not spares:  # it warms up meanwhile, and gives a node that is restarted another hash seed
        parents.insert(0, _WarmParent(subcommand))
    return chosen


class _WarmParent:
    """The test's end of a warm parent, which exits when the test's process does."""

    def __init__(self, subcommand):
        self.child = None
        self._socket, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", Path(__file__).with_name("warm_parent.py"), subcommand],
                stdin=theirs,
                stdout=subprocess.DEVNULL,
                env=_USUAL_ENVIRONMENT,
            )

    @property
    def is_free(self):
        return self.child is None or self.child.returncode is not None

    def fork(self, request, streams):
        """Returns the id of a new child of this process."""
        assert self._socket.recv(16) == b"ready", "the warm parent has failed"
        with _adopting_orphans():
            socket.send_fds(self._socket, [json.dumps(request).encode()], streams)
            pid = int(self._socket.recv(16))
            assert self._socket.recv(16) == b"orphaned"
        return pid


@contextlib.contextmanager
def _adopting_orphans():
    """Lasts only for a moment, because other tests expect their orphans to disappear."""
    prctl = ctypes.CDLL(None).prctl
    assert prctl(_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0
    try:
        yield
    finally:
        prctl(_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
