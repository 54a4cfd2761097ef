"""What becomes of commands, the database and transactions when a node is lost."""

import contextlib
import socketserver
import threading

import pytest

from quorate.cli.shell.session import NoServerError, ShellSession, UnansweredError
from quorate.codec.origin import Origin, identity_reply
from quorate.protocol.replies import ErrorReply, SimpleString
from quorate.runtime.net.local_ports import LOOPBACK, free_ports
from quorate.wire.resp_client import ReplyParser
from quorate.wire.resp_reply import encode_reply

OK = SimpleString("OK")
GET_IS_A_READ = b"*1\r\n*3\r\n$3\r\nget\r\n:2\r\n*1\r\n+readonly\r\n"


class Handler(socketserver.StreamRequestHandler):
    def commands(self):
        parser = ReplyParser()
        while data := self.request.recv(65536):
            yield from parser.receive(data)

    def handle(self):
        with contextlib.suppress(ConnectionError):
            for words in self.commands():
                if words[0] == self.server.fatal:
                    self.server.commands.append(words)
                    return
                if words[0] == b"COMMAND":
                    self.wfile.write(GET_IS_A_READ)
                    continue
                if words[0] == b"QUORATE.IDENTITY":
                    reply = identity_reply("c", self.server.origin, level=7, has_leader=True)
                    self.wfile.write(encode_reply(reply, 3))
                    continue
                if words[0] != b"HELLO":
                    self.server.commands.append(words)
                self.wfile.write(b"+OK\r\n")


class FakeServer(socketserver.ThreadingTCPServer):
    """Answers `OK` to all commands but one, and ends the connection on that.

    Attributes:
        commands: what it got, without the commands that begin a connection.
        fatal: the name of that command.
    """

    daemon_threads = True

    def __init__(self):
        super().__init__((LOOPBACK, 0), Handler)
        self.commands = []
        self.fatal = None
        self.origin = Origin(identity="own")

    @property
    def address(self):
        host, port = self.server_address
        return f"{host}:{port}"


@pytest.fixture
def servers():
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(FakeServer()) for _ in range(2)]
        for server in servers:
            threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
            stack.callback(server.shutdown)
        yield servers


@pytest.fixture
def session(servers):
    session = ShellSession([server.address for server in servers])
    yield session
    session.close()


def test_another_cluster_is_not_used(servers, session):
    servers[0].fatal, servers[1].origin = b"GET", Origin(identity="other")
    with pytest.raises(NoServerError):
        session.execute([b"GET", b"k"])
    assert servers[1].commands == []


def test_a_write_is_not_sent_again(servers, session):
    servers[0].fatal = b"SET"
    with pytest.raises(
        UnansweredError, match=r"no reply to SET .* the outcome is unknown"
    ) as error:
        session.execute([b"SET", b"k", b"v"])
    assert error.value.may_be_executed
    assert session.execute([b"DEL", b"k"]) == OK
    assert session.server == servers[1].address
    assert servers[1].commands == [[b"DEL", b"k"]]


def test_a_read_is_sent_to_the_next_server(servers, session):
    servers[0].fatal = b"GET"
    assert session.execute([b"GET", b"k"]) == OK
    assert servers[1].commands == [[b"GET", b"k"]]


def test_a_read_without_a_reply_from_any_server(servers, session):
    for server in servers:
        server.fatal = b"GET"
    with pytest.raises(NoServerError, match="no server answers GET"):
        session.execute([b"GET", b"k"])


def test_the_database_is_kept(servers, session):
    servers[0].fatal = b"GET"
    session.execute([b"select", b"3"])
    session.execute([b"GET", b"k"])
    assert servers[1].commands == [[b"SELECT", b"3"], [b"GET", b"k"]]


def test_a_lost_transaction_is_not_executed(servers, session):
    servers[0].fatal = b"SET"
    session.execute([b"MULTI"])
    with pytest.raises(UnansweredError, match="the transaction will not be executed") as error:
        session.execute([b"SET", b"k", b"v"])
    assert not error.value.may_be_executed
    session.execute([b"INCR", b"n"])
    reply = session.execute([b"EXEC"])
    assert isinstance(reply, ErrorReply)
    assert reply.code == "EXECABORT"
    assert servers[1].commands == [[b"MULTI"], [b"INCR", b"n"], [b"DISCARD"]]
    for words in ([b"MULTI"], [b"EXEC"]):
        assert session.execute(words) == OK


@pytest.mark.parametrize("words", [[b"MULTI"], [b"SELECT", b"3"], [b"WATCH", b"k"]])
def test_what_changes_later_commands_is_repeated(servers, session, words):
    servers[0].fatal = words[0]
    session.execute(words)
    session.execute([b"SET", b"k", b"v"])
    assert servers[1].commands == [words, [b"SET", b"k", b"v"]]


def test_a_lost_exec_ends_the_transaction(servers, session):
    servers[0].fatal = b"EXEC"
    session.execute([b"MULTI"])
    with pytest.raises(UnansweredError, match="the outcome is unknown"):
        session.execute([b"EXEC"])
    session.execute([b"GET", b"k"])
    assert servers[1].commands == [[b"GET", b"k"]]


def test_a_lost_watch_aborts_the_next_transaction(servers, session):
    servers[0].fatal = b"GET"
    for words in ([b"WATCH", b"k"], [b"GET", b"k"], [b"MULTI"]):
        session.execute(words)
    assert session.execute([b"EXEC"]).code == "EXECABORT"


def test_an_incomplete_transaction_is_not_executed(servers, session):
    session.execute([b"MULTI"])
    session.note_unsent()
    assert session.execute([b"EXEC"]).code == "EXECABORT"
    assert servers[0].commands == [[b"MULTI"], [b"DISCARD"]]


def test_no_server():
    session = ShellSession([f"{LOOPBACK}:{port}" for port in free_ports(2)])
    with pytest.raises(NoServerError, match=r"refused.*refused"):
        session.execute([b"GET", b"k"])


@pytest.mark.processes
@pytest.mark.parametrize(
    ("before", "after", "written_to"),
    [
        ("SELECT 99", "INCR n", []),
        ("SELECT 99; SELECT 2", "INCR n", [2]),
        ("MULTI; SELECT 2; DISCARD", "INCR n", [0]),
        ("MULTI; SELECT 2; EXEC", "INCR n", [2]),
        ("SELECT 99; WATCH n; SELECT 0", "MULTI; INCR n; EXEC", []),
    ],
)
def test_new_connection_keeps_the_effect_of_rejected_commands(cluster, before, after, written_to):
    def run(commands):
        return [session.execute(each.encode().split()) for each in commands.split("; ")]

    with contextlib.closing(ShellSession(cluster.servers)) as session:
        run(f"FLUSHALL; {before}")
        session.close()
        run(after)
        assert [n for n in (0, 2) if run(f"SELECT {n}; EXISTS n")[1]] == written_to
