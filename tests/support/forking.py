"""Starts Python programs by forking a *warm parent*, which has already imported their modules.

Those imports take most of the CPU time of a short test. Within `allowed`, `subprocess.Popen` forks
the commands of `quorate`, and the workers and producers of job libraries. Any other program gets a
fresh process, and so does one with unusual options or an unusual environment.

- A forked process has its parent's hash seed and addresses. To keep finding results that depend on
  them, the parent of a node or a proxy has only one running child at a time.
- The parent forks twice, and the test's process adopts the orphan. So the test can signal and wait
  for it like for any other child.
- A forked process skips Python's startup, shares memory with its parent, and shows its parent's
  command line and environment in `/proc`. A forked node also has small log segments. So a test
  needs the marker `fresh_processes` if it is about startup (including imports, and signals that
  arrive meanwhile), memory or disk usage.
"""

import contextlib
import ctypes
import inspect
import json
import os
import re
import socket
import subprocess
import sys
import threading
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

import pytest
from benchmarks.harness.networks.hosts import ENTER
from tests.support import steady

_ROOT = Path(__file__).parents[2]
_SET_CHILD_SUBREAPER = 36
_READ_AT_IMPORT = re.compile(
    r"(PYTHON|LD_|LC_|LANG|MALLOC_|CELERY|KOMBU).*|QUORATE_COMPILE|TMPDIR|TZ"
)
"""The environment variables that Python, the C library or an imported module reads only once."""
_USUAL_OPTIONS = {
    "executable": None,
    "preexec_fn": None,
    "pass_fds": (),
    "shell": False,
    "gid": None,
    "gids": None,
    "uid": None,
    "umask": -1,
}
_JOB_LIBRARY = re.compile(r"(?:^|[.])(arq|celery|dramatiq|huey|rq)(?:$|[._])")
"""Matches the module of a library's worker, and of the benchmarks' application for the library."""
_SERVERS = {"serve", "proxy"}

_execute_fresh = subprocess.Popen._execute_child  # noqa: SLF001 - the one method that creates it
_PARAMETERS = inspect.signature(_execute_fresh)


class _Kind(NamedTuple):
    """What the children of a warm parent have in common."""

    python: str
    search_path: str | None
    program: str
    """A key of `warm_parent.MODULES`."""


def _read_at_import(environment):
    return {
        name: value
        for name, value in environment.items()
        if _READ_AT_IMPORT.fullmatch(name) and name != "PYTHONPATH"
    }


_USUAL_ENVIRONMENT = dict(os.environ)
_parents = defaultdict(list)
"""The parents of each kind. The one that has forked most recently is last."""
_lock = threading.Lock()


@contextlib.contextmanager
def allowed(*, is_allowed):
    """Allows or forbids forking within the context. Outside it, nothing forks."""
    execute = _execute if is_allowed and sys.platform == "linux" else _execute_fresh
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(subprocess.Popen, "_execute_child", execute)
        yield


def is_forked(process):
    return hasattr(process, "is_forked")


def _execute(process, *arguments):
    """Creates the process of a `subprocess.Popen`."""
    options = _PARAMETERS.bind(process, *arguments).arguments
    if isinstance(options["args"], str | bytes | os.PathLike) or any(
        options[name] != usual for name, usual in _USUAL_OPTIONS.items()
    ):
        return _execute_fresh(process, *arguments)
    request = _request_for(options)
    if (kind := _kind_of(request["command"], request["environment"])) is None:
        return _execute_fresh(process, *arguments)
    pipes = stdin, _, _, stdout, _, stderr = [
        options[name]
        for name in ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
    ]
    streams = [own if fd == -1 else fd for own, fd in enumerate((stdin, stdout, stderr))]
    with _lock:
        parent = _take_parent(kind)
        process.pid = parent.fork(request, streams)
        process._child_created = process.is_forked = True  # noqa: SLF001 - as the original does
        parent.child = process
        _parents[kind].append(parent)  # a parent that has failed is not used again
    return process._close_pipe_fds(*pipes)  # noqa: SLF001 - as the original does


def _request_for(options):
    """Describes the process for a warm parent, which does the work of `nsenter` and `env` too."""
    command = [*map(os.fsdecode, options["args"])]
    given = os.environ if options["env"] is None else options["env"]
    environment = {os.fsdecode(name): os.fsdecode(value) for name, value in given.items()}
    namespaces_of = None
    if command[: len(ENTER)] == [*ENTER]:
        target, _, *command = command[len(ENTER) :]
        namespaces_of = int(target.removeprefix("--target="))
    while command[0] == "env" and any("=" not in word for word in command[1:]):
        del command[0]
        while "=" in command[0]:
            name, _, value = command.pop(0).partition("=")
            environment[name] = value
    status = Path("/proc/self/status").read_text()
    return {
        "command": command,
        "environment": environment,
        "directory": str(Path(options["cwd"] or ".").absolute()),
        "namespaces_of": namespaces_of,
        "umask": int(re.search(r"Umask:\s*(\d+)", status)[1], 8),
        "has_own_session": options["start_new_session"],
        "group": os.getpgrp() if options["process_group"] == -1 else options["process_group"],
    }


def _kind_of(command, environment):
    """Returns the kind of parent that can run a command; None if it needs a fresh process."""
    python, *arguments = command
    if arguments[:2] == ["-P", steady.__file__]:
        del arguments[:3]
    match arguments:
        case ["-m", "quorate.cli", subcommand, *_] if subcommand in _SERVERS:
            program = subcommand
        case ["-m", "quorate.cli", "lock", *_]:  # it reads its environment from /proc
            return None
        case ["-m", "quorate.cli", *_]:
            program = "command"
        case ["-m", module, *rest] if library := _JOB_LIBRARY.search(module):
            if re.search("gevent|eventlet", " ".join(rest)):  # they patch before any import
                return None
            program = library[1]
        case _:
            return None
    search_path = environment.get("PYTHONPATH")
    is_usual = (
        Path(python).is_absolute()
        and _read_at_import(environment) == _read_at_import(_USUAL_ENVIRONMENT)
        and (search_path == _USUAL_ENVIRONMENT.get("PYTHONPATH") or _is_plain(search_path))
    )
    return _Kind(python, search_path, program) if is_usual else None


def _is_plain(search_path):
    """Whether a PYTHONPATH outlasts the test, and runs no code of its own when Python starts."""
    return all(
        directory.is_relative_to(_ROOT) and not (directory / "sitecustomize.py").exists()
        for directory in map(Path, (search_path or "").split(os.pathsep))
    )


def _take_parent(kind):
    """Removes and returns a parent: for a server, the free one that has forked least recently."""
    parents = _parents[kind]
    if kind.program not in _SERVERS:
        return parents.pop() if parents else _WarmParent(kind)
    chosen, *spares = [each for each in parents if each.is_free] or [_WarmParent(kind)]
    parents[:] = [each for each in parents if each is not chosen]
    if not spares:  # it warms up meanwhile, and gives a node that is restarted another hash seed
        parents.insert(0, _WarmParent(kind))
    return chosen


class _WarmParent:
    """The test's end of a warm parent, which exits when the test's process does."""

    def __init__(self, kind):
        self.child = None
        self._socket, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        search_path = {} if kind.search_path is None else {"PYTHONPATH": kind.search_path}
        with theirs:
            self._process = subprocess.Popen(
                [kind.python, "-P", Path(__file__).with_name("warm_parent.py"), kind.program],
                stdin=theirs,
                stdout=subprocess.DEVNULL,
                env=_USUAL_ENVIRONMENT | search_path,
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
