"""`QUORATE.BACKUP`. `node.backups` keeps the state of a download, and explains its steps."""

from functools import partial

from quorate.kv.acl.users import User
from quorate.kv.errors import RefusedError
from quorate.kv.table.subcommands import Subcommands
from quorate.node.authorizer import Authorizer
from quorate.node.backups import Backups
from quorate.node.calls.requests import EMPTY_QUERY, Read
from quorate.node.commands.context import NodeContext
from quorate.node.parsing.definition import Admission, Barrier, CommandResult, NodeFamily
from quorate.node.parsing.parser import Arguments, Parser
from quorate.node.traits import Trait
from quorate.protocol.replies import ErrorReply, Reply

BACKUPS = NodeFamily("quorate", "Backups", Trait.NOT_IN_TRANSACTION)
_BACKUP = Subcommands[CommandResult]("QUORATE.BACKUP", None)


def _check_backup(user: User, _: Arguments, parser: Parser) -> None:
    """A backup has all keys and all users, so it needs the right to grant any permission."""
    for needed in ([b"QUORATE.SNAPSHOT"], [b"ACL", b"SETUSER"]):
        user.check(parser.table.commands[needed[0]], needed)


@BACKUPS.command(
    "QUORATE.BACKUP subcommand",
    "admin noscript @quorate",
    "Hands out a backup of the cluster.",
    Trait.ON_DATA,
    Trait.NO_RULE,
    subcommands=_BACKUP,
    admission=Admission(
        check=_check_backup,
        rule_error="A backup has no rule of its own: it needs +quorate.snapshot +acl|setuser",
    ),
)
def backup(context: NodeContext, subcommand: bytes) -> CommandResult:
    if _BACKUP.find(subcommand) is None:
        return ErrorReply("ERR", "QUORATE.BACKUP has the subcommands BEGIN, PROGRESS and READ")
    return _BACKUP.execute(context, [subcommand])


@_BACKUP.define("BEGIN", "Begin a backup that has every write acknowledged so far.")
def begin(context: NodeContext) -> Barrier:
    return Barrier(Read(EMPTY_QUERY, partial(_begin_after_read, context)))


def _begin_after_read(context: NodeContext, _result: Reply) -> Reply:
    """Checks the permission again, now that this node knows the current users."""
    connection, arguments = context.connection, context.arguments
    command = context.parser.find(arguments)
    try:
        context.part(Authorizer).check(connection, command, arguments, context.now)
    except RefusedError as error:
        return ErrorReply(error.code, error.text)
    return context.part(Backups).begin(connection)


@_BACKUP.define("PROGRESS", "Return the stage, the bytes done in it, the size and the index.")
def progress(context: NodeContext) -> Reply:
    return context.part(Backups).progress(context.connection, context.now)


@_BACKUP.define("READ", "Return the next piece of the file.")
def read(context: NodeContext) -> CommandResult:
    return context.part(Backups).next_piece(context.connection, context.now)
