"""A program that imports another program's modules once, and forks a process for each request.

    python warm_parent.py PROGRAM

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

MODULES = {
    "serve": ["quorate.cli.main", "quorate.cli.serve.serve"],
    "proxy": ["quorate.cli.main", "quorate.cli.proxy"],
    "command": [
        "quorate.cli.main",
        "quorate.cli.backups.restore",
        "quorate.cli.cluster.status",
        "quorate.cli.export",
        "quorate.cli.import_",
        "quorate.cli.up.up",
    ],
    "arq": ["arq.cli"],
    "celery": [
        "celery.apps.worker",
        "celery.backends.redis",
        "celery.bin.celery",
        "celery.worker.consumer",
        "kombu.transport.redis",
    ],
    "dramatiq": ["dramatiq.brokers.redis", "dramatiq.cli"],
    "huey": ["huey.consumer"],
    "rq": ["rq.cli"],
}
"""What to import for each program. A child imports the rest, including the application itself."""
_MAX_REQUEST_BYTES = 1024 * 1024
_MAX_SEGMENT_BYTES = 2 * 1024 * 1024


def _warm_up(program):
    gc.disable()
    for module in MODULES[program]:
        importlib.import_module(module)
    if program == "serve":
        _shorten_start_of_node()
    gc.freeze()
    gc.enable()


def _shorten_start_of_node():
    importlib.metadata.version("quorate")  # both remember their results
    importlib.import_module("quorate.kv.lua.self_check").check_lua()

    # A node fills a whole log segment with zeros, and reads it back.
    config = sys.modules["quorate.server.config"]
    segment_size_for = config.segment_size_for
    config.segment_size_for = lambda bound: min(segment_size_for(bound), _MAX_SEGMENT_BYTES)

    # A node's first collection would visit, and thus copy, all of its parent's objects.
    unfreeze = gc.unfreeze
    gc.unfreeze = lambda: setattr(gc, "unfreeze", unfreeze)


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
                from_child, to_middle = os.pipe()
                if (child := os.fork()) == 0:
                    if request["has_own_session"]:
                        os.setsid()
                    else:
                        os.setpgid(0, request["group"])
                    os.close(from_child)
                    os.close(to_middle)
                    return request, streams
                os.close(to_middle)
                os.read(from_child, 1)  # the test may signal the group as soon as it has the id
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
    os.umask(request["umask"])
    os.environ.clear()
    os.environ.update(request["environment"])
    match request["command"]:
        case [_, "-m", module, *arguments]:
            sys.argv = [module, *arguments]
            sys.path.insert(0, str(Path.cwd()))
            runpy.run_module(module, run_name="__main__", alter_sys=True)
        case [_, "-P", script, *arguments]:
            sys.argv = [script, *arguments]
            runpy.run_path(script, run_name="__main__")


if __name__ == "__main__":
    _warm_up(sys.argv[1])
    _run(*_fork_on_request())
