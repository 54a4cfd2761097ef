"""`quorate shell`: sends what people type to a cluster, and shows the replies.

With a terminal it has a prompt and completes commands and keys. Scripts give one command as
arguments, or one on each line of standard input.
"""

import contextlib
import os
import re
import signal
import stat
import sys
from collections.abc import Iterable, Sequence

import click
import msgspec

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.survey import check_one_cluster
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.terminal import print_warning
from quorate.cli.shell.prompt import Help, complete_key, line_editor
from quorate.cli.shell.session import NoServerError, ShellConnection, ShellSession, UnansweredError
from quorate.cli.shell.text import Shapes, ShellReply, escape, format_reply, format_text, split_line
from quorate.client.connection.access import Access
from quorate.client.core.errors import access_error_of
from quorate.protocol.replies import ErrorReply
from quorate.wire.errors import ProtocolError

_returns_text = re.compile(
    rb"INFO\b|CLIENT (INFO|LIST)\b|CLUSTER (INFO|NODES)\b|LATENCY (DOCTOR|GRAPH)\b"
    rb"|QUORATE\.(METRICS|STATUS)\b",
    re.IGNORECASE,
).match
"""Matches the commands that return a text, which is shown without quotes."""
_returns_json = re.compile(rb"(QUORATE\.ASK \d+ )?QUORATE\.STATUS$", re.IGNORECASE).match
_QUOTING_ADVICE = (
    "ACL SETUSER was given no rule that sets a password. Put '>PASSWORD' in quotes: without them, "
    "your shell creates a file named after the password"
)
_ANSWER_TIMEOUT_S = 2.0
"""How long a node may take to answer `status`, or a query for help or completion."""
_OUTAGES = {"NOTEXECUTED", "UNAVAILABLE", "UNKNOWN"}
"""The error codes that indicate that the cluster is not serving."""
_SUBSCRIPTIONS = {b"MONITOR", b"PSUBSCRIBE", b"SSUBSCRIBE", b"SUBSCRIBE"}
"""Commands after which a node sends messages until the connection ends."""
_UNSUBSCRIPTIONS = {b"PUNSUBSCRIBE", b"SUNSUBSCRIBE", b"UNSUBSCRIBE"}
"""Commands with one reply for each argument."""


def _check_words(ctx: click.Context, _: click.Parameter, words: tuple[str, ...]) -> list[bytes]:
    """Rejects an option after the command: it would be stored as data, in the wrong cluster."""
    options = {name for each in ctx.command.params for name in each.opts if name.startswith("--")}
    for word in words:
        if word.partition("=")[0] in options:
            raise click.UsageError(f"put {word.partition('=')[0]} before the command {words[0]}")
    return [os.fsencode(word) for word in words]


@click.command(context_settings={"allow_interspersed_args": False})  # as in LRANGE jobs 0 -1
@cluster_options
@click.argument("words", metavar="[COMMAND]...", nargs=-1, callback=_check_words)
def shell(servers: tuple[str, ...], access: Access, words: list[bytes]) -> int:
    """Runs a command such as GET greeting, or opens a prompt.

    At the prompt, `help` lists the commands, `status` shows the nodes, Tab completes commands and
    keys, and Ctrl-D exits. Without a terminal, each line of standard input is run as a command.

    In non-interactive use, the exit status is 1 if a command failed, and 4 if the outcome of a
    write is unknown.
    """
    if sys.stdin is None and not words:
        raise CommandFailure("there are no commands to read: standard input is closed")
    if _may_have_lost_password(words):
        if _locks_out(words, access):
            raise CommandFailure(
                f"{_QUOTING_ADVICE}. Nothing was sent, because this user could no longer log in. "
                "If you intend that, pass the command on standard input",
                ExitStatus.USAGE,
            )
        print_warning(_QUOTING_ADVICE)
    servers = check_one_cluster(servers, access)
    with contextlib.closing(ShellSession(servers, access)) as session:
        try:
            session.connect()
        except NoServerError as error:
            raise CommandFailure(str(error)) from error
        if words:
            return _Shell(session).run_script([words])
        if sys.stdin.isatty() and sys.stdout.isatty():
            _Shell(session).run_prompt()
            return 0
        return _Shell(session).run_script(sys.stdin.buffer)


def _may_have_lost_password(words: list[bytes]) -> bool:
    """Whether the user's shell may have taken `>PASSWORD` as a redirection."""
    if len(words) < 3 or [word.upper() for word in words[:2]] != [b"ACL", b"SETUSER"]:
        return False
    rules = words[3:]
    if any(rule.lower().startswith((b">", b"#", b"nopass")) for rule in rules):
        return False
    with contextlib.suppress(OSError):  # standard output may have no descriptor
        return not rules or stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode)
    return False


def _locks_out(words: list[bytes], access: Access) -> bool:
    """Whether `ACL SETUSER` removes the passwords of the administrator or of the caller."""
    is_own = words[2] in {b"default", access.username}
    return is_own and any(rule.lower() in {b"reset", b"resetpass"} for rule in words[3:])


class _Shell:
    """Executes lines, and prints the replies and errors."""

    def __init__(self, session: ShellSession) -> None:
        self._session = session
        self._help: Help | None = None
        self._shapes = Shapes()
        self._status = 0
        self._command = b""  # the command that waits for its reply

    def run_script(self, commands: Iterable[bytes | list[bytes]]) -> int:
        """Executes commands, each a line or its words, and returns the exit status."""
        try:
            for command in commands:
                self._execute(command)
        except EOFError:
            pass
        except NoServerError as error:
            status = ExitStatus(self._status or ExitStatus.FAILED)
            raise CommandFailure(str(error), status) from error
        return self._status

    def run_prompt(self) -> None:
        """Executes what is typed, until Ctrl-D."""
        # The prompt needs Ctrl-C even if the parent ignores SIGINT, as after `&` in a script.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        read_line = line_editor(self._complete)
        while True:
            try:
                self._command = b""
                self._execute(os.fsencode(read_line(self._prompt)))
            except KeyboardInterrupt:
                print()
                if self._command:
                    self._fail(self._session.note_unanswered(self._command))
            except NoServerError as error:
                self._fail(error)
            except EOFError:
                print()
                return

    @property
    def _prompt(self) -> str:
        session = self._session
        database = f"[{session.database}]" if session.database else ""
        transaction = "(transaction)" if session.is_in_transaction else ""
        return f"{session.server or 'not connected'}{database}{transaction}> "

    def _execute(self, command: bytes | list[bytes]) -> None:
        """Executes a line, or the words of one.

        Raises:
            EOFError: the command ends the shell.
            NoServerError: no node can execute it.
        """
        try:
            words = split_line(command) if isinstance(command, bytes) else command
        except ValueError as error:
            self._session.note_unsent()
            self._fail(error)
            return
        match [word.upper() for word in words]:
            case []:
                pass
            case [b"QUIT" | b"EXIT"]:
                raise EOFError
            case [b"HELP", *_]:
                self._show_help(words[1:])
            case [b"CLEAR"]:
                click.clear()
            case [b"STATUS"]:
                self._show_status()
            case [b"CLIENT", b"REPLY", b"OFF" | b"SKIP"]:
                self._fail("CLIENT REPLY was not sent: the shell waits for every reply")
            case [b"CLIENT", b"TRACKING", b"ON", *_]:
                self._fail("CLIENT TRACKING was not sent: the shell keeps no cache")
            case [name, *_] if name in _SUBSCRIPTIONS and self._session.is_in_transaction:
                self._session.note_unsent()
                self._fail(f"the shell sends no {name.decode()} inside a transaction")
            case [name, *_]:
                self._call(name, words)

    def _call(self, name: bytes, words: Sequence[bytes]) -> None:
        server = self._session.server
        self._command = name
        try:
            reply = self._shapes.arrange(words, self._session.execute(words))
            self._command = b""
            line = b" ".join(words)
            if isinstance(reply, bytes) and _returns_json(line) and sys.stdout.isatty():
                self._show(msgspec.json.format(reply), is_text=True)  # scripts get one line
            else:
                self._show(reply, is_text=_returns_text(line) is not None)
            if name in _SUBSCRIPTIONS and not isinstance(reply, ErrorReply):
                self._show_messages()
            elif name in _UNSUBSCRIPTIONS and isinstance(reply, list):
                self._show_further(len(words[2:]))
        except UnansweredError as error:
            status = ExitStatus.OUTCOME_UNKNOWN if error.may_be_executed else ExitStatus.FAILED
            self._fail(error, status)
            self._session.connect()
        if self._session.server != server:
            print(f"quorate: connected to {self._session.server}", file=sys.stderr)

    def _show(self, reply: ShellReply, *, is_text: bool = False) -> None:
        lines = format_text(reply) if is_text and isinstance(reply, bytes) else format_reply(reply)
        print("\n".join(lines), flush=True)
        parts = reply if isinstance(reply, list) else [reply]
        for part in parts:
            if isinstance(part, ErrorReply):
                is_unknown = part.code == "UNKNOWN"
                self._raise_status(ExitStatus.OUTCOME_UNKNOWN if is_unknown else ExitStatus.FAILED)
        if isinstance(reply, ErrorReply) and reply.code in _OUTAGES:
            print("quorate: run `quorate explain` to see what is wrong", file=sys.stderr)

    def _show_messages(self) -> None:
        """Shows what the node sends, until Ctrl-C. The next command gets a new connection."""
        if sys.stdout.isatty():
            print("Reading messages... (press Ctrl-C to quit)", flush=True)
        with contextlib.closing(self._session):
            self._show_further(sys.maxsize)

    def _show_further(self, count: int) -> None:
        for _ in range(count):
            try:
                message = self._session.receive()
            except (OSError, ProtocolError) as error:
                self._fail(f"no more messages from {self._session.server}: {error}")
                return
            self._show(message)

    def _show_status(self) -> None:
        from quorate.cli.cluster.status import show_status  # noqa: PLC0415 - it is slow to import

        try:
            show_status(self._session.servers, self._session.access, _ANSWER_TIMEOUT_S)
        except CommandFailure as failure:
            self._fail(failure)

    def _show_help(self, names: Sequence[bytes]) -> None:
        try:
            known = self._load_help()
        except (OSError, ProtocolError) as error:
            self._fail(f"no help from {self._session.server}: {error}")
            return
        if not names:
            print("\n".join(known.overview()))
        for name in names:
            lines = known.describe(escape(name))
            if lines is None:
                self._fail(f"there is no command {escape(name)}: `help` lists them")
            else:
                print("\n".join(lines))

    def _complete(self, before: Sequence[str], word: str) -> list[str]:
        try:
            known = self._load_help()
            if not known.expects_key(before):
                return known.complete(before, word)
            with self._second_connection() as connection:
                connection.require(b"SELECT", b"%d" % self._session.database)
                keys = complete_key(connection, word)
            # An option may follow a list of keys.
            return keys or (known.complete(before, word) if word and before[1:] else [])
        except OSError, ProtocolError, NoServerError:
            return []

    def _second_connection(self) -> ShellConnection:
        """Opens a second connection to the same node, as the first may be in a transaction."""
        session = self._session
        session.connect()
        return ShellConnection(session.server, session.access, timeout_s=_ANSWER_TIMEOUT_S)

    def _load_help(self) -> Help:
        if self._help is None:
            with self._second_connection() as connection:
                docs = connection.call(b"COMMAND", b"DOCS")
            if access_error_of(docs) is not None:
                raise PermissionError(str(docs))
            self._help = Help(docs)
        return self._help

    def _fail(self, problem: object, status: ExitStatus = ExitStatus.FAILED) -> None:
        print(f"quorate: error: {problem}", file=sys.stderr)
        self._raise_status(status)

    def _raise_status(self, status: ExitStatus) -> None:
        """Keeps the worst exit status: an unknown outcome is worse than a failure."""
        self._status = max(self._status, status)
