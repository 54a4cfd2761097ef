"""Real sources for imports, and the import as a process."""

import contextlib
import os
import select
import shutil
import signal
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

import pytest
from tests.support.cluster import Connection
from tests.support.eventually import HANG_S, eventually
from tests.support.faketime import faketime_library
from tests.support.running import Lines
from tests.transfer.contents import keys_of_server, replicated_part

from quorate.protocol.replies import ErrorReply
from quorate.runtime.net.local_ports import free_ports

_BUILD = Path(__file__).parents[2] / "build"
PROGRAMS = {
    "debian": shutil.which("redis-check-rdb"),  # a whole Redis 7.0 under the name redis-server
    "redis": shutil.which(_BUILD / "redis/bin/redis-server"),
    "redis8": shutil.which(_BUILD / "redis8/bin/redis-server"),
    "valkey": shutil.which(_BUILD / "valkey/bin/valkey-server"),
}
_SHORTER_WAITS = """
from quorate.cli.main import main
from quorate.migration.live import live_import
live_import.QUIET_S = live_import.MIN_REFRESH_INTERVAL_S = 0.1
main()
"""
_QUICK_QUORATE = (sys.executable, "-P", "-c", _SHORTER_WAITS)
"""The command with a tenth of the time for which a switch waits for further writes."""
KINDS = ["redis", pytest.param("valkey", marks=pytest.mark.soak)]
"""For a test that the two servers pass alike."""


class Client(Connection):
    """A plain connection to a source or a node."""

    def must(self, *words):
        reply = self.call(*words)
        assert not isinstance(reply, ErrorReply), reply
        return reply

    def contents(self, *, is_exact=False, databases=range(16)):
        """Returns all keys, read by code that the import does not use.

        Unless `is_exact`, a stream has only what Redis replicates.
        """
        has_deadlines = "unknown command" not in str(self.call("HPEXPIRETIME"))

        # A source still lists a hash whose fields have all expired, until it frees them.
        def execute(*words):
            return [] if words[-2:] == ("FIELDS", 0) else self.must(*words)

        keys = keys_of_server(execute, databases, has_field_deadlines=has_deadlines)
        for name, key in keys.items():
            if key.type == "stream" and not is_exact:
                keys[name] = key._replace(value=replicated_part(key.value))
        return {name: key for name, key in keys.items() if key.value != {}}

    def info(self, name):
        lines = self.must("INFO").decode().splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line).get(name)

    def time_ms(self):
        seconds, microseconds = map(int, self.must("TIME"))
        return seconds * 1000 + microseconds // 1000


class SourceServer(Client):
    def __init__(self, port, directory):
        super().__init__(("127.0.0.1", port))
        self.port = port
        self.url = f"redis://127.0.0.1:{port}"
        self.directory = directory

    def another(self):
        return Client(("127.0.0.1", self.port))

    def save(self):
        self.must("SAVE")
        return self.directory / "dump.rdb"


def shifted_clock(offset):
    """Returns the variables that give a server another wall clock, such as `-1h`."""
    library = faketime_library()
    return {"LD_PRELOAD": library, "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}


@contextlib.contextmanager
def running_source(*options, kind="redis", env=None):
    """Runs a server on a free port, and yields a connection to it."""
    if PROGRAMS[kind] is None:
        pytest.skip(f"needs the server {kind!r}: see PROGRAMS")
    (port,) = free_ports(1)

    def connect():
        with contextlib.suppress(OSError):
            return SourceServer(port, Path(directory))

    with tempfile.TemporaryDirectory() as directory:
        command = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", directory]
        command += ["--save", "", "--repl-diskless-sync-delay", "0", *options]
        with subprocess.Popen(
            list(map(str, command)),
            executable=PROGRAMS[kind],
            stdout=subprocess.DEVNULL,
            env=os.environ | (env or {}),
        ) as process:
            try:
                with eventually(connect, "the source listens") as server:
                    yield server
            finally:
                process.kill()


@contextlib.contextmanager
def before_each(marker, port, action):
    """Yields the port of a proxy that calls `action` before it passes a request with `marker`."""

    def on_request(data):
        if marker in data:
            action()
        return data

    with relay(port, on_request=on_request) as relay_port:
        yield relay_port


@contextlib.contextmanager
def relay(port, *, on_request=bytes, on_reply=bytes):
    """Yields the port of a proxy that passes each chunk of data through a function."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as far:
                while True:
                    sender = select.select([self.request, far], [], [])[0][0]
                    if not (data := sender.recv(65536)):
                        return
                    if sender is far:
                        self.request.sendall(on_reply(data))
                    else:
                        far.sendall(on_request(data))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


class Import:
    """`quorate import`, with both of its outputs in `lines`."""

    def __init__(self, source, servers, *options, env=None):
        self.process = subprocess.Popen(
            [*_QUICK_QUORATE, "import", source, "--servers", ",".join(servers), *map(str, options)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env=os.environ | (env or {}),
        )
        self.lines = Lines(self.process.stdout)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        self.process.stdin.close()

    def await_caught_up(self):
        self.lines.wait_for("caught up")

    def press_enter(self):
        self.process.stdin.write("\n")
        self.process.stdin.flush()

    def switch(self):
        self.process.send_signal(signal.SIGUSR1)
        self.succeeds()

    def succeeds(self):
        while "the cluster equals the source" not in (line := self.lines.wait_for("")):
            assert "no switch:" not in line
        assert self.process.wait(HANG_S) == 0

    def error(self, status=1):
        line = self.lines.wait_for("quorate: error: ")
        assert self.process.wait(HANG_S) == status
        return line

    @contextlib.contextmanager
    def suspended(self):
        """Lets the import lag."""
        self.process.send_signal(signal.SIGSTOP)
        # Until one thread has received the signal, the others run, and may reconnect to the source.
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)
