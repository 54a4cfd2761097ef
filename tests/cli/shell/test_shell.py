"""`quorate shell` on a real cluster, with and without a terminal."""

import contextlib
import os
import subprocess
import sys

import pytest
from tests.support.eventually import HANG_S, eventually
from tests.support.in_process import quorate
from tests.support.running import QUORATE, error_of

from quorate.cli.shell.prompt import MAX_KEYS, Help, complete_key
from quorate.cli.shell.session import ShellConnection
from quorate.client.connection.access import ANONYMOUS
from quorate.runtime.net.local_ports import free_ports

pytestmark = pytest.mark.processes


def test_commands_from_a_pipe(servers):
    lines = b"""set "two words" 'it\\'s'
GET "two words"

GET nowhere
MULTI
SET n 1
INCR n
EXEC
"""
    ended = quorate("shell", servers, stdin=lines)
    assert (ended.returncode, ended.stderr) == (0, b"")
    assert ended.stdout.decode().splitlines() == [
        *("OK", '"it\'s"', "(nil)"),
        *("OK", "QUEUED", "QUEUED", "1) OK", "2) (integer) 2"),
    ]


def test_a_command_as_arguments(servers):
    assert quorate("shell", servers, "RPUSH", "jobs", "two words", "it's", "-h").returncode == 0
    ended = quorate("shell", servers, "lrange", "jobs", "0", "-1")
    assert ended.stdout.splitlines() == [b'1) "two words"', b'2) "it\'s"', b'3) "-h"']
    assert quorate("shell", servers, "INCR", "jobs").returncode == 1
    ended = quorate("shell", servers, "RPUSH", "jobs", "more", servers)
    assert error_of(ended).startswith("put --servers before the command RPUSH")


def test_setuser_without_a_rule_warns(servers):
    """The user's shell takes an unquoted `>password` as a redirection."""
    ended = quorate("shell", servers, "acl", "setuser", "bare")
    assert (ended.returncode, ended.stdout) == (0, b"OK\n")
    assert b"warning: ACL SETUSER was given no rule" in ended.stderr
    assert quorate("shell", servers, "ACL", "SETUSER", "bare", ">secret").stderr == b""


@pytest.mark.parametrize(("rules", "warns"), [("on >secret", True), ("on '>secret' >log", False)])
def test_setuser_with_other_rules_warns_if_it_is_redirected(servers, tmp_path, rules, warns):
    line = f"{sys.executable} -m quorate shell {servers} ACL SETUSER redirected {rules}"
    ended = subprocess.run(["sh", "-c", line], cwd=tmp_path, capture_output=True, check=True)
    assert (b"Put '>PASSWORD' in quotes" in ended.stderr) == warns


def test_an_unquoted_password_does_not_lock_the_administrator_out(servers, tmp_path):
    line = f"{sys.executable} -m quorate shell {servers} ACL SETUSER default resetpass >secret"
    ended = subprocess.run(["sh", "-c", line], cwd=tmp_path, capture_output=True, check=False)
    assert "Nothing was sent" in error_of(ended)
    assert quorate("shell", servers, "PING").returncode == 0


def test_a_wrong_password_is_not_an_unreachable_server(servers, tmp_path):
    quorate("shell", servers, "ACL", "SETUSER", "spaced", "on", ">secret", "+@all")
    for password, has_space in (("secret  ", True), ("wrong", False)):
        (tmp_path / "password").write_text(f"{password}\n")
        login = ("--user=spaced", f"--password-file={tmp_path}/password")
        text = error_of(quorate("shell", servers, *login, "PING"))
        assert text.startswith("no server accepts this client: ")
        assert ("starts or ends with a space" in text) == has_space
    with_dead = f"{servers},127.0.0.1:{free_ports(1)[0]}"
    assert error_of(quorate("shell", with_dead, *login, "PING")).startswith("no server can be used")


def test_the_exit_status_tells_of_a_failure(servers):
    ended = quorate("shell", servers, stdin=b"SET word a\nINCR word\nECHO b")
    assert ended.returncode == 1
    assert ended.stdout.splitlines()[1:] == [
        b"(error) ERR value is not an integer or out of range",
        b'"b"',
    ]
    ended = quorate("shell", servers, stdin=b'GET "word\n')
    assert ended.returncode == 1
    assert error_of(ended) == 'the quote " at character 5 is not closed'


def test_commands_that_would_leave_the_shell_without_replies(servers):
    ended = quorate("shell", servers, stdin=b"CLIENT REPLY OFF\nECHO a\nQUIT\nECHO b\n")
    assert ended.stdout == b'"a"\n'
    assert "CLIENT REPLY" in error_of(ended)


def test_each_reply_to_unsubscribe_is_shown(servers):
    ended = quorate("shell", servers, stdin=b"UNSUBSCRIBE a b\nBLPOP none 0.01\n")
    lines = ended.stdout.splitlines()
    assert (lines[1], lines[4], lines[6:]) == (b'2) "a"', b'2) "b"', [b"(nil)"])


def test_texts_are_shown_without_quotes(servers):
    ended = quorate("shell", servers, stdin=b"info server\nCLIENT LIST\n")
    lines = ended.stdout.decode().splitlines()
    assert lines[0] == "# Server"
    assert lines[-1].startswith("id=")


def test_places_of_keys(cluster):
    with ShellConnection(cluster.servers[0], ANONYMOUS) as connection:
        known = Help(connection.call(b"COMMAND", b"DOCS"))
    for line in ("get", "DEL a b", "MSET a 1", "RENAME a", "SORT a STORE", "XREAD STREAMS"):
        assert known.expects_key(line.split()), line
    for line in ("", "GET a", "SET a", "MSET a", "ECHO", "HELP", "XREAD", "NOTHING"):
        assert not known.expects_key(line.split()), line


def test_completion_of_keys(cluster):
    with ShellConnection(cluster.servers[0], ANONYMOUS) as connection:
        many = [word for n in range(MAX_KEYS + 1) for word in (b"many:%d" % n, b"")]
        connection.require(b"MSET", b"tab[1]", b"", b"tab1", b"", b"tab \xff", b"", *many)
        assert complete_key(connection, "tab[") == ["tab[1]"]
        assert complete_key(connection, "tab") == [r'"tab\x20\xff"', "tab1", "tab[1]"]
        assert complete_key(connection, r'"tab\x2') == [r'"tab\x20\xff"']
        assert complete_key(connection, "tab2") == []
        first, *others = complete_key(connection, "ma")
        assert (first, len(others)) == ("ma", MAX_KEYS)  # so that nothing is inserted


def test_a_peer_address_is_recognized(cluster):
    ended = quorate("shell", f"--servers={cluster.members[0].peer}", stdin=b"GET k")
    assert ended.returncode == 1
    assert error_of(ended).endswith("give the one for clients (--client)")


def test_help_comes_from_the_server(servers):
    ended = quorate("shell", servers, stdin=b"help\nHELP getex nothing\n")
    assert ended.returncode == 1
    lines = ended.stdout.decode().splitlines()
    assert "transactions: DISCARD, EXEC, MULTI, UNWATCH, WATCH" in lines
    assert lines[-2].startswith("GETEX key [EX seconds | PX milliseconds | ")
    assert "nothing" in error_of(ended)


_IN_A_TERMINAL = """
import os, pty, signal, sys
signal.signal(signal.SIGINT, signal.SIG_IGN)  # as after `&` in a script, however pytest was started
sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))
"""


class Terminal:
    """`quorate shell` in a terminal of its own."""

    def __init__(self, servers):
        self._process = subprocess.Popen(
            [sys.executable, "-c", _IN_A_TERMINAL, *QUORATE, "shell", servers],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            env=os.environ | {"TERM": "dumb"},
        )
        os.set_blocking(self._process.stdout.fileno(), False)
        self._shown = ""

    def type(self, text):
        self._process.stdin.write(text.encode())

    def wait_for(self, text):
        """Waits until the terminal shows a text, and forgets everything up to its end."""
        eventually(lambda: text in self._read(), f"the terminal shows {text!r}")
        self._shown = self._shown.partition(text)[2]

    def _read(self):
        self._shown += (self._process.stdout.read() or b"").decode()
        return self._shown

    def wait(self):
        """Returns the exit status."""
        return self._process.wait(HANG_S)

    def close(self):
        self._process.kill()  # which closes the terminal, and so ends the shell
        with self._process:
            pass


@pytest.fixture
def terminal(servers):
    with contextlib.closing(Terminal(servers)) as terminal:
        yield terminal


def test_history_leaves_out_passwords(terminal):
    terminal.wait_for("> ")
    for line, reply in [("ECHO kept", '"kept"'), ("auth default x", "OK"), ("\x10", '"kept"')]:
        terminal.type(f"{line}\n")  # Ctrl-P recalls the last line
        terminal.wait_for(reply)
        terminal.wait_for("> ")


def test_ctrl_c_ends_a_subscription_and_a_wait(servers, terminal):
    def output_of(line):
        return quorate("shell", servers, stdin=line).stdout

    terminal.wait_for("> ")
    terminal.type("SUBSCRIBE news\n")
    terminal.wait_for("Reading messages")
    output_of(b"PUBLISH news extra")
    terminal.wait_for('3) "extra"')
    terminal.type("\x03")
    terminal.wait_for("> ")
    terminal.type("BLPOP awaited 0\n")
    eventually(lambda: b"blocked_clients:1" in output_of(b"INFO clients"), "the shell waits")
    terminal.type("\x03")
    terminal.wait_for("> ")
    terminal.type("ECHO back\n")
    terminal.wait_for('"back"')


def test_a_terminal(terminal):
    terminal.wait_for("> ")
    terminal.type("getr\t")  # completed to the end of the name
    terminal.wait_for("getrange ")
    terminal.type("\x03")  # Ctrl-C drops the line
    terminal.wait_for("> ")
    terminal.type("SET typed yes KEEP\t\n")
    terminal.wait_for("KEEPTTL")
    terminal.wait_for("OK")
    terminal.type("QUORATE.STATUS\n")
    terminal.wait_for('\n  "role": ')
    terminal.type("status\n")
    terminal.wait_for("ROLE")
    terminal.type("clear\n")
    terminal.wait_for("\x1b[2J")
    terminal.type("SELECT 2\n")
    terminal.wait_for("[2]> ")
    terminal.type("SET 'two words' yes\n")
    terminal.wait_for("OK")
    terminal.type("MULTI\n")
    terminal.wait_for("(transaction)> ")
    terminal.type("MSET 'a b' c tw\t\n")
    terminal.wait_for('"two\\x20words" ')
    terminal.wait_for("(transaction)> ")
    terminal.type("\x04")  # Ctrl-D ends the shell
    assert terminal.wait() == 0
