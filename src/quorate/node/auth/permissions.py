"""Which permissions the commands of the client protocol need, and their names in rules."""

from quorate.kv import transactions
from quorate.kv.acl.selectors import UNKNOWN_NAME, RuleError
from quorate.kv.acl.users import User
from quorate.kv.errors import CommandError
from quorate.kv.table.definition import Command
from quorate.node.connections.requests import printable
from quorate.node.parsing.missing_commands import MISSING_COMMANDS, MISSING_SUBCOMMANDS
from quorate.node.parsing.parser import COMMANDS, INTERNAL_READS, Arguments, Parser, find_command

WITHOUT_RULES = frozenset(
    {
        "once",
        "quorate.backup",
        "quorate.batch",
        "quorate.busy",
        "quorate.cluster",
        "quorate.exec",
        "quorate.identity",
        "quorate.leader",
        "quorate.open",
        "quorate.read",
        "quorate.servers",
        "quorate.session",
        "quorate.type",
        "quorate.watch",
    }
)
"""What our clients need. These are checked by what they contain, or by what they amount to."""

_NEEDED_FOR_BACKUPS = ([b"QUORATE.SNAPSHOT"], [b"ACL", b"SETUSER"])
"""A backup has all keys and all users, so it is for users that could allow themselves all."""


def has_unknown_subcommand(command: Command, arguments: Arguments) -> bool:
    return (
        bool(command.subcommands)
        and len(arguments) > 1
        and command.permission(arguments)[0] == command.name
    )


def check_call(user: User, command: Command, arguments: Arguments, parser: Parser) -> None:
    """Raises `DeniedError` unless a user may make a call, or `CommandError` if it is wrong."""
    if has_unknown_subcommand(command, arguments):
        raise CommandError(
            f"unknown subcommand '{printable(arguments[1])}'. Try {command.name.upper()} HELP."
        )
    if command.name == "once":
        if arguments[2] == arguments[3]:
            return  # a fence executes nothing, and settles writes from before a permission was lost
        arguments = arguments[4:]
        command = find_command(arguments, parser.level)
        command.syntax.check_length(arguments)
    if command.name == "quorate.exec":
        transaction = parser.transaction(arguments, None, user.id)
        transactions.check(transaction.watched, transaction.calls, user)
    elif command.name == "quorate.backup":
        for needed in _NEEDED_FOR_BACKUPS:
            user.check(COMMANDS[needed[0]], needed)
    elif command.name in INTERNAL_READS:
        user.check(INTERNAL_READS[command.name], arguments)
    elif command.name not in WITHOUT_RULES and "no_auth" not in command.flags:
        user.check(command, arguments)
    if command.name == "quorate.ask":  # the other member may be behind
        question = arguments[2:]
        user.check(find_command(question, parser.level), question)


def check_name(rule: str) -> None:
    """Raises `RuleError` if a rule such as `+get` names no command of Quorate or Redis."""
    name, *parts = rule[1:].split("|")
    command = COMMANDS.get(name.upper().encode())
    if command is None:
        if name not in MISSING_COMMANDS:
            raise RuleError(UNKNOWN_NAME)
        return
    if name == "quorate.backup":
        raise RuleError("A backup has no rule of its own: it needs +quorate.snapshot +acl|setuser")
    if name in WITHOUT_RULES and rule[0] == "-":
        raise RuleError(
            "Every user may send this command; the commands that it carries are checked"
        )
    if not parts:
        return
    full_name = f"{name}|{parts[0]}"
    is_subcommand = full_name in command.subcommands or full_name in MISSING_SUBCOMMANDS
    if rule[0] == "+" and is_subcommand and len(parts) == 2:
        raise RuleError("Allowing first-arg of a subcommand is not supported")
    if rule[0] == "+" and parts == [""]:
        raise RuleError("Syntax error")
    is_first_argument = rule[0] == "+" and not command.subcommands
    if len(parts) > 1 or not (is_subcommand or is_first_argument):
        raise RuleError(UNKNOWN_NAME)
