"""`quorate lock`. A command's output ends only when all its processes have."""

import contextlib
import os
import pty
import signal
import subprocess

import pytest
from tests.support import running
from tests.support.eventually import HANG_S, eventually
from tests.support.running import QUORATE, error_of

from quorate import Clerk

pytestmark = pytest.mark.processes

WITH_CHILD = "sleep 3600 & echo $PPID; wait"
"""Prints the pid of its guard."""


@pytest.fixture
def clerk(cluster):
    with Clerk(cluster.servers) as clerk:
        yield clerk


@contextlib.contextmanager
def locking(*arguments, line):
    with subprocess.Popen(
        [*QUORATE, "lock", *arguments, "--", "sh", "-c", line],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def is_free(clerk, name):
    with clerk.lock(name, timeout=0):
        return True


@pytest.mark.parametrize(
    ("typed", "status", "error"),
    [
        (["--", "true"], 2, "give a lock, then --, then a command, as in `quorate lock report"),
        (["", "--", "true"], 2, "NAME must have 1 to 1024 bytes"),
        (["--ttl=0.1", "a", "--", "true"], 2, "Invalid value for '--ttl': 0.1 is not in the range"),
        (["a", "curl", "--user", "ann"], 2, "give a lock, then --, then a command"),
        (["--", "nice", "true"], 2, "give a lock, then --, then a command"),
        (["a", "echo", "--", "file"], 2, "give a lock, then --, then a command"),
        (["a", "--", "no-such-program"], 127, "cannot run 'no-such-program': No such file"),
        (["a", "--", "ls -l"], 127, "cannot run 'ls -l': No such file or directory. No shell is"),
        (["a", "--", os.devnull], 126, "cannot run '/dev/null': Permission denied"),
    ],
)
def test_wrong_use(quorate, servers, typed, status, error):
    ended = quorate("lock", servers, *typed)
    assert ended.returncode == status
    assert error_of(ended).startswith(error)


def test_a_taken_lock_and_a_refusal_have_their_own_statuses(quorate, servers, clerk, key):
    with clerk.lock(key, ttl=HANG_S):
        taken = quorate("lock", servers, "--timeout=0", key, "--", "true")
        refused = quorate("lock", servers, "--limit=2", key, "--", "true")
    assert (taken.returncode, refused.returncode) == (124, 125)
    assert error_of(taken) == f"the lock {key!r} is taken, so the command was not run"
    assert "limit" in error_of(refused)


@pytest.mark.long
def test_the_command_has_input_output_a_token_and_its_status(servers, clerk, key):
    line = "cat; echo $QUORATE_LOCK_TOKEN; echo warning $LC_CTYPE >&2; exit 7"
    cron = {"LANG": "", "LC_ALL": "", "LC_CTYPE": ""}  # Python then sets LC_CTYPE for itself
    with clerk.semaphore(key, 2, ttl=HANG_S) as other:
        ended = running.quorate(
            "lock", servers, "--limit=2", key, "--", "sh", "-c", line, stdin=b"token ", env=cron
        )
    assert (ended.returncode, ended.stderr) == (7, b"warning\n")
    assert int(ended.stdout.removeprefix(b"token ")) > other.token
    assert is_free(clerk, key)


@pytest.mark.long
def test_a_signal_is_passed_on(servers, clerk, key):
    with locking(servers, key, line=WITH_CHILD) as process:
        process.stdout.readline()
        process.terminate()
        assert process.communicate(timeout=HANG_S) == ("", "")
    assert process.returncode == 128 + signal.SIGTERM
    assert is_free(clerk, key)


@pytest.mark.long
def test_a_signal_ends_the_wait(servers, clerk, key):
    queue = clerk.list(f"quorate:lock:{key}:queue")
    with clerk.lock(key, ttl=HANG_S), locking(servers, key, line="echo started") as process:
        eventually(queue.length, "it waits")
        process.terminate()
        assert process.communicate(timeout=HANG_S) == ("", "")
        assert (process.returncode, queue.length()) == (128 + signal.SIGTERM, 0)


@pytest.mark.long
def test_the_command_ends_when_quorate_is_killed(servers, key):
    with locking(servers, "--ttl=3600", key, line=WITH_CHILD) as process:
        process.stdout.readline()
        process.kill()
        assert process.communicate(timeout=HANG_S) == ("", "")


@pytest.mark.long
def test_the_command_ends_when_its_guard_is_killed(servers, clerk, key):
    with locking(servers, key, line=WITH_CHILD) as process:
        os.kill(int(process.stdout.readline()), signal.SIGKILL)
        assert "the command was killed too" in process.communicate(timeout=HANG_S)[1]
    assert process.returncode == 125
    assert is_free(clerk, key)


@pytest.mark.long
def test_the_command_of_a_stopped_holder_ends_before_the_next_holder_begins(servers, clerk, key):
    line = "trap '' TERM; echo $$; exec sleep 3600"
    with locking(servers, "--ttl=6", key, line=line) as process:
        pid = int(process.stdout.readline())
        process.send_signal(signal.SIGSTOP)
        with clerk.lock(key), pytest.raises(ProcessLookupError):
            os.kill(pid, 0)
        process.send_signal(signal.SIGCONT)
        assert "was lost, and the command was ended" in process.communicate(timeout=HANG_S)[1]
    assert process.returncode == 123


@pytest.mark.long
def test_the_command_reads_the_terminal_and_gets_ctrl_c(servers, clerk, key):
    keyboard, terminal = pty.openpty()
    line = 'read word </dev/tty; echo "$word"; exec sleep 3600'
    with subprocess.Popen(
        ["setsid", "--ctty", *QUORATE, "lock", servers, key, "--", "sh", "-c", line],
        stdin=terminal,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    ) as process:
        os.write(keyboard, b"typed\n")
        assert process.stdout.readline() == b"typed\n"
        os.write(keyboard, b"\x03")
        assert process.communicate(timeout=HANG_S)[0] == b""
    os.close(keyboard)
    os.close(terminal)
    assert process.returncode == -signal.SIGINT
    assert is_free(clerk, key)
