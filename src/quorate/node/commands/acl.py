"""`ACL`: shows the users, and makes the writes that change them."""

import secrets

from quorate.kv.acl.selectors import Selector
from quorate.kv.acl.user_changes import DeleteUsers, SetUser, apply_change, prepare_rules
from quorate.kv.acl.users import DeniedError, User, Users
from quorate.kv.errors import CommandError
from quorate.kv.formats.entries import encode_request
from quorate.kv.table.access import CATEGORIES
from quorate.kv.table.help import help_on
from quorate.kv.table.syntax import parse_integer
from quorate.node.auth.known_users import KnownUsers
from quorate.node.auth.logins import Logins
from quorate.node.auth.permissions import (
    WITHOUT_RULES,
    check_call,
    check_name,
    has_unknown_subcommand,
)
from quorate.node.connections.requests import Write, printable
from quorate.node.connections.state import ConnectionState
from quorate.node.parsing.parser import Arguments, Parser, commands_at
from quorate.protocol.replies import OK, Reply, Shape, Shaped

CHANGES = frozenset({"acl|deluser", "acl|setuser"})
"""The subcommands that are writes."""
LOOKS = frozenset({"acl|dryrun", "acl|getuser", "acl|list", "acl|users"})
"""The subcommands that are reads."""

_MAX_PASSWORD_BITS = 4096
_HELP = {
    "CAT [<category>]": "Return the categories, or the commands of one.",
    "DELUSER <username> [<username> ...]": "Delete users, and end their connections on all nodes.",
    "DRYRUN <username> <command> [<arg> ...]": "Tell whether a user may run a command.",
    "GENPASS [<bits>]": "Return a random password; by default of 256 bits.",
    "GETUSER <username>": "Return the flags, password hashes and rules of a user.",
    "LIST": "Return all users with their rules.",
    "LOG [<count> | RESET]": "Return or forget the latest refusals of this node.",
    "SAVE": "Do nothing: each change is on the disks before it is answered.",
    "SETUSER <username> [<rule> ...]": "Create or change a user, for the whole cluster.",
    "USERS": "Return the names of all users.",
    "WHOAMI": "Return the user of this connection.",
}


def change_users(arguments: Arguments, state: ConnectionState, known: KnownUsers) -> Write:
    """Returns the write for one of `CHANGES` on a connection with this state.

    It is tried first, so that a password in a misspelt rule reaches no log.
    """
    if len(arguments) < 3:
        raise _wrong_number(arguments[1])
    change = (
        SetUser(state.user, arguments[2], prepare_rules(arguments[3:]))
        if arguments[1].upper() == b"SETUSER"
        else DeleteUsers(state.user, arguments[2:])
    )
    changed, _ = apply_change(known.users, change, check_name)
    if changed.is_open and known.has_admin_password:
        raise CommandError(
            "the user default needs a password as long as nodes are started with one "
            "(--admin-password-file)"
        )
    if known.users.is_open and not changed.is_open:
        state.keep_login()
    return Write(encode_request(change))


def acl(
    words: Arguments,
    state: ConnectionState,
    logins: Logins,
    parser: Parser,
    *,
    now: int,
    date_ms: int,
) -> Reply:
    """Executes any other subcommand."""
    users = logins.known.users
    match [words[1].upper(), *words[2:]]:
        case [b"WHOAMI"]:
            return state.user_name
        case [b"USERS"]:
            return sorted(users.by_name)
        case [b"LIST"]:
            return [_as_rules(users.by_name[name]) for name in sorted(users.by_name)]
        case [b"GETUSER", name]:
            return _describe(users.by_name[name]) if name in users.by_name else None
        case [b"DRYRUN", name, command, *arguments]:
            return _dry_run(users, name, [command, *arguments], parser)
        case [b"LOG", word] if word.upper() == b"RESET":
            logins.denials.clear()
            return OK
        case [b"LOG", *count] if len(count) < 2:
            return logins.denials.describe(parse_integer(count[0]) if count else 10, now, date_ms)
        case _:
            return _without_users(words, parser.level)


def _without_users(arguments: Arguments, level: int) -> Reply:
    match [arguments[1].upper(), *arguments[2:]]:
        case [b"CAT"]:
            return CATEGORIES
        case [b"CAT", category]:
            return _commands_of(printable(category), level)
        case [b"GENPASS", *bits] if len(bits) < 2:
            return _password(parse_integer(bits[0]) if bits else 256)
        case [b"SAVE"]:
            return OK
        case [b"LOAD"]:
            raise CommandError("there is no ACL file: send each of its lines as ACL SETUSER")
        case [b"HELP"]:
            return help_on("ACL", _HELP)
        case [b"CAT" | b"GENPASS" | b"LOG", *_]:
            raise CommandError(
                f"unknown subcommand or wrong number of arguments for '{printable(arguments[1])}'. "
                f"Try ACL HELP."
            )
        case [
            b"DRYRUN" | b"GETUSER" | b"HELP" | b"LIST" | b"LOAD" | b"SAVE" | b"USERS" | b"WHOAMI",
            *_,
        ]:
            raise _wrong_number(arguments[1])
        case _:
            raise CommandError(f"unknown subcommand '{printable(arguments[1])}'. Try ACL HELP.")


def _wrong_number(subcommand: bytes) -> CommandError:
    return CommandError(
        f"wrong number of arguments for 'acl|{subcommand.decode().lower()}' command"
    )


def _flags(user: User) -> list[bytes]:
    return [
        b"on" if user.is_enabled else b"off",
        *([b"nopass"] if user.passwords is None else []),
        b"sanitize-payload" if user.sanitizes else b"skip-sanitize-payload",
    ]


def _describe(user: User) -> Reply:
    first, *others = (selector.describe() for selector in user.selectors)
    return {
        "flags": Shaped(Shape.SET, _flags(user)),
        "passwords": user.passwords or (),
        **first,
        "selectors": others,
    }


def _as_rules(user: User) -> bytes:
    first, *others = map(_rules_of, user.selectors)
    hashes = [b"#" + each for each in user.passwords or ()]
    return b" ".join(
        [b"user", user.name, *_flags(user), *hashes, first, *(b"(%b)" % each for each in others)]
    )


def _rules_of(selector: Selector) -> bytes:
    rules = selector.describe()
    reset = b"" if selector.channels is None else b"resetchannels"
    return b" ".join(filter(None, (rules["keys"], reset, rules["channels"], rules["commands"])))


def _dry_run(users: Users, name: bytes, arguments: Arguments, parser: Parser) -> Reply:
    user, command = users.by_name.get(name), commands_at(parser.level).get(arguments[0].upper())
    if user is None:
        raise CommandError(f"User '{printable(name)}' not found")
    if command is None or has_unknown_subcommand(command, arguments):
        raise CommandError(f"Command '{printable(arguments[0])}' not found")
    command.syntax.check_length(arguments)
    try:
        check_call(user, command, [arguments[0].upper(), *arguments[1:]], parser)
    except DeniedError as denial:
        if denial.key is None:
            return denial.text
        return b"User %b has no permissions to access the '%b' key" % (name, denial.key)
    return OK


def _commands_of(category: str, level: int) -> Reply:
    if category.lower() not in CATEGORIES:
        raise CommandError(f"Unknown category '{category}'")
    return [
        name
        for command in commands_at(level).values()
        for name, categories in (command.subcommands or {command.name: command.categories}).items()
        if category.lower() in categories and name not in WITHOUT_RULES
    ]


def _password(bits: int) -> str:
    if not 0 < bits <= _MAX_PASSWORD_BITS:
        raise CommandError(
            "ACL GENPASS argument must be the number of bits for the output password, a positive "
            f"number up to {_MAX_PASSWORD_BITS}"
        )
    digits = (bits + 3) // 4
    return secrets.token_hex(digits)[:digits]  # the node's own generator could be predicted
