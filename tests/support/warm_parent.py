"""A program that imports a subcommand of `quorate` once, and forks a process for each request.

    python warm_parent.py SUBCOMMAND

Its standard input is a socket, whose other end belongs to `tests.support.forking`. It exits when
that socket is closed.
"""

import ctypes
import gc
import importlib.metadata
import json
import os
import runpy
import socket
import sys
from pathlib import Path

from quorate.cli.command_table import COMMANDS

_MAX_REQUEST_BYTES = 1024 * 1024


def _warm_up(subcommand):
    gc.disable()
    importlib.import_module("quorate.cli.main")
    importlib.import_module(COMMANDS[subcommand].module)
    if subcommand == "serve":  # both remember their results
        importlib.metadata.version("quorate")
        importlib.import_module("quorate.kv.lua.self_check").check_lua()
    gc.freeze()
    gc.enable()


def _fork_on_request():
    """Returns a request and its streams in each new child. The parent itself never returns."""
    with socket.socket(fileno=os.dup(0)) as test:
        while True:
            try:
                test.send(b"ready")
                data, streams, _, _ = socket.recv_fds(test, _MAX_REQUEST_BYTES, 3)
            except ConnectionError:  # the test's process has exited without reading
                data = b""
            if not data:
                os._exit(0)
            request = json.loads(data)
            if (middle := os.fork()) == 0:
                if (child := os.fork()) == 0:
                    return request, streams
                os.setpgid(child, request["group"])
                test.send(b"%d" % child)
                os._exit(0)
            for stream in streams:
                os.close(stream)
            assert os.waitpid(middle, 0)[1] == 0
            test.send(b"orphaned")


def _enter_namespaces(pid):
    """Does what `nsenter` would do, which includes changing to the root directory."""
    for kind in ("user", "net", "mnt", "uts"):
        with Path(f"/proc/{pid}/ns/{kind}").open("rb") as namespace:
            assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0, kind


def _run(request, streams):
    """Does what Python would do for the request's command."""
    for own, stream in enumerate(streams):
        os.dup2(stream, own)
        os.close(stream)
    sys.stdin = sys.__stdin__ = os.fdopen(0, closefd=False)
    sys.stdout = sys.__stdout__ = os.fdopen(1, "w", closefd=False)
    sys.stderr = sys.__stderr__ = os.fdopen(2, "w", 1, errors="backslashreplace", closefd=False)
    os.chdir(request["directory"])
    if request["namespaces_of"] is not None:
        _enter_namespaces(request["namespaces_of"])
    os.environ.update(request["environment"])
    match request["command"]:
        case [_, "-m", module, *arguments]:
            sys.argv = [module, *arguments]
            runpy.run_module(module, run_name="__main__", alter_sys=True)
        case [_, "-P", script, *arguments]:
            sys.argv = [script, *arguments]
            runpy.run_path(script, run_name="__main__")


if __name__ == "__main__":
    _warm_up(sys.argv[1])
    _run(*_fork_on_request())
