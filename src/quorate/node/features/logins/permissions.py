"""Checks a user's permission for a call, and validates the command names in ACL rules.

Rules may also name Redis 7.4 commands that Quorate lacks (docs/reference/differences.md says why),
so that users can be copied from a Redis server.
"""

from quorate.kv.acl.selectors import UNKNOWN_NAME, RuleError
from quorate.kv.acl.users import User
from quorate.kv.definitions.definition import Definition
from quorate.kv.errors import RefusedError
from quorate.node.calls.traits import Trait
from quorate.node.definitions.node_command import access_rule_of
from quorate.node.definitions.parser import Arguments, CommandTable, Parser

_COMMANDS = """
bgrewriteaof failover lolwut migrate module pfdebug pfselftest psync replconf replicaof
restore-asking save shutdown slaveof sync
"""

MISSING_COMMANDS = frozenset(_COMMANDS.split())
MISSING_SUBCOMMANDS = frozenset({"client|pause", "script|debug"})

_LATER = """
arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset
arnext arop arring arscan arseek arset client|capa client|import-source clusterscan commandlog
hotkeys increx script|show trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks
vrandmember vrange vrem vsetattr vsim xackdel xcfgset xdelex xidmprecord xnack
"""

LATER_NAMES = frozenset(_LATER.split())
"""The commands and subcommands from later releases (Redis 8.8, Valkey 9.1) that Quorate lacks."""


def unknown_subcommand(command: Definition, arguments: Arguments) -> RefusedError | None:
    """Returns the error for an unknown subcommand, if rules can name the command's subcommands."""
    subcommands = command.subcommands
    if subcommands is None or not subcommands.has_rules or len(arguments) < 2:
        return None
    return subcommands.unknown(arguments[1]) if subcommands.find(arguments[1]) is None else None


def check_call(user: User, command: Definition, arguments: Arguments, parser: Parser) -> None:
    """Raises `DeniedError` unless a user may make a call, or `RefusedError` if it is invalid."""
    error = unknown_subcommand(command, arguments)
    if error is not None:
        raise error
    check_permission(user, command, arguments, parser)


def check_permission(user: User, command: Definition, arguments: Arguments, parser: Parser) -> None:
    """Like `check_call`, but does not reject an unknown subcommand."""
    check = access_rule_of(command).check
    if check is not None:
        check(user, arguments, parser)
    elif "no_auth" not in command.flags and Trait.NO_RULE not in command.traits:
        user.check(command, arguments, parser.feeds)


def check_name(table: CommandTable, rule: str) -> None:
    """Raises `RuleError` if a rule such as `+get` names no command of Quorate, Redis or Valkey."""
    name, *parts = rule[1:].split("|")
    if name in LATER_NAMES or rule[1:] in LATER_NAMES:
        return
    command = table.commands.get(name.upper().encode())
    if command is None:
        if name not in MISSING_COMMANDS:
            raise RuleError(UNKNOWN_NAME)
        return
    if error := access_rule_of(command).rule_error:
        raise RuleError(error)
    if Trait.NO_RULE in command.traits and rule[0] == "-":
        raise RuleError(
            "Every user may send this command; the commands that it carries are checked"
        )
    if not parts or name == "cluster":  # each release of Redis and Valkey adds subcommands to it
        return
    full_name, subcommands = f"{name}|{parts[0]}", command.subcommand_rules()
    is_subcommand = full_name in subcommands or full_name in MISSING_SUBCOMMANDS
    if rule[0] == "+" and is_subcommand and len(parts) == 2:
        raise RuleError("Allowing first-arg of a subcommand is not supported")
    if rule[0] == "+" and parts == [""]:
        raise RuleError("Syntax error")
    is_first_argument = rule[0] == "+" and not subcommands
    if len(parts) > 1 or not (is_subcommand or is_first_argument):
        raise RuleError(UNKNOWN_NAME)
