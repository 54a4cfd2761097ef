"""The login commands `AUTH` and `HELLO`, and `ACL`, which shows and changes users."""

import secrets
from functools import partial

from quorate.cluster.levels import ClusterLevel
from quorate.kv.acl.selectors import DeniedError, Selector
from quorate.kv.acl.user_changes import (
    DeleteUsers,
    SetUser,
    UserChange,
    apply_change,
    prepare_rules,
    without_hash,
)
from quorate.kv.acl.users import DEFAULT_NAME, User, Users
from quorate.kv.definitions.access import CATEGORIES
from quorate.kv.definitions.subcommands import SURPLUS, Subcommands
from quorate.kv.definitions.syntax import parse_integer
from quorate.kv.errors import RefusedError, printable
from quorate.kv.formats.entries import encode_request
from quorate.node.calls.requests import Write
from quorate.node.calls.traits import Trait
from quorate.node.connections.description import connection_name
from quorate.node.connections.input import Wait, WaitReason
from quorate.node.definitions.node_command import (
    AccessRule,
    Barrier,
    CommandResult,
    Credentials,
    NodeContext,
    NodeFamily,
)
from quorate.node.definitions.parser import Arguments
from quorate.node.features.logins.authorizer import Authorizer
from quorate.node.features.logins.logins import MAX_LOGIN_BYTES, Logins
from quorate.node.features.logins.permissions import check_name, unknown_subcommand
from quorate.node.monitoring.info import redis_version
from quorate.node.monitoring.overview import Overview
from quorate.protocol.levels import Since
from quorate.protocol.replies import OK, Reply, Shape, Shaped
from quorate.wire.resp_reply import RespVersion

LOGIN = NodeFamily("connection", Trait.ABOUT_USERS)


def credentials_of_auth(arguments: Arguments) -> Credentials:
    if len(arguments) > 3:
        raise RefusedError("syntax error")
    return _limited(arguments[1] if len(arguments) == 3 else DEFAULT_NAME, arguments[-1])


@LOGIN.command(
    "AUTH [username] password",
    "noscript fast no_auth",
    "Logs in.",
    access_rule=AccessRule(credentials=credentials_of_auth),
)
def auth(context: NodeContext, *arguments: bytes) -> Reply:
    if len(arguments) == 1 and context.part(Logins).known.users.default.passwords is None:
        raise RefusedError(
            "AUTH <password> called without any password configured for the default user. "
            "Are you sure your configuration is correct?"
        )
    _log_in(context, credentials_of_auth(context.arguments))
    return OK


def _credentials_of_hello(arguments: Arguments) -> Credentials | None:
    return parse_hello(arguments)[2]


@LOGIN.command(
    "HELLO [protover ...]",
    "noscript fast no_auth",
    "Chooses the version of the protocol.",
    Trait.NOT_IN_TRANSACTION,
    is_raw=True,
    access_rule=AccessRule(credentials=_credentials_of_hello),
)
def hello(context: NodeContext) -> CommandResult:
    state, overview = context.state, context.part(Overview)
    protocol, name, credentials = parse_hello(context.arguments)
    is_switch = protocol is not None and protocol != state.protocol
    if is_switch and not context.is_queued and context.connection.has_unanswered:
        return Wait(WaitReason.EARLIER_REPLIES)  # a push in the new protocol could overtake them
    if credentials is not None:
        _log_in(context, credentials)
    if context.part(Logins).is_unauthenticated(state):
        raise RefusedError(
            "HELLO must be called with the client already authenticated, otherwise the HELLO "
            "<proto> AUTH <user> <pass> option can be used to authenticate the client and "
            "select the RESP protocol version at the same time",
            code="NOAUTH",
        )
    state.protocol = protocol or state.protocol
    if name is not None:
        state.name = name
    level = context.level
    return {
        "server": "redis" if context.node.settings.is_named_redis else "quorate",
        "version": redis_version(level) if level >= Since.REDIS_7_4 else overview.info.version,
        "proto": state.protocol,
        "id": context.connection.id,
        "mode": "cluster" if context.node.settings.is_cluster_enabled else "standalone",
        "role": "replica" if overview.serving.reason_not_to_serve else "master",
        "modules": [],
    }


def _log_in(context: NodeContext, credentials: Credentials) -> None:
    context.part(Logins).log_in(
        context.connection,
        credentials,
        context.now,
        command=context.arguments[0],
        level=context.level,
    )


def _limited(name: bytes, password: bytes) -> Credentials:
    if len(name) + len(password) > MAX_LOGIN_BYTES:
        raise RefusedError(
            f"name and password exceed maximum allowed size ({MAX_LOGIN_BYTES} bytes)"
        )
    return name, password


def parse_hello(
    arguments: Arguments,
) -> tuple[RespVersion | None, bytes | None, Credentials | None]:
    """Returns the protocol, the connection's name and the credentials, each if it is given."""
    protocol = _protocol_version(arguments[1]) if len(arguments) > 1 else None
    name: bytes | None = None
    credentials: Credentials | None = None
    position = 2
    while position < len(arguments):
        option = arguments[position]
        given = len(arguments) - position - 1
        match option.upper():
            case b"SETNAME" if given >= 1:
                name = connection_name(arguments[position + 1])
                position += 2
            case b"AUTH" if given >= 2:
                credentials = arguments[position + 1], arguments[position + 2]
                position += 3
            case _:
                raise RefusedError(f"Syntax error in HELLO option '{printable(option)}'")
    return protocol, name, None if credentials is None else _limited(*credentials)


def _protocol_version(version: bytes) -> RespVersion:
    try:
        number = parse_integer(version)
    except RefusedError:
        raise RefusedError("Protocol version is not an integer or out of range") from None
    if number not in {2, 3}:
        raise RefusedError("unsupported protocol version", code="NOPROTO")
    return 2 if number == 2 else 3


# ---------------------------------------------------------------------- ACL

USERS = NodeFamily("server")
_ACL = Subcommands[CommandResult]("ACL", "admin")

_MAX_PASSWORD_BITS = 4096
_DEFAULT_PASSWORD_BITS = 256
_DEFAULT_DENIALS = 10


@USERS.command(
    "ACL subcommand [argument ...]",
    "admin noscript",
    "Users and their permissions.",
    Trait.ABOUT_USERS,
    level=4,
    subcommands=_ACL,
)
def acl(context: NodeContext, *arguments: bytes) -> CommandResult:
    return _ACL.execute(context, arguments)


@_ACL.define("CAT [<category>]", "Return the categories, or the commands of one.", flags="")
def cat(context: NodeContext, *arguments: bytes) -> Reply:
    given = _optional(context, arguments)
    if given is None:
        return CATEGORIES
    category = printable(given).lower()
    if category not in CATEGORIES:
        raise RefusedError(f"Unknown category '{printable(given)}'")
    return [
        name
        for command in context.parser.commands.values()
        if Trait.NO_RULE not in command.traits
        for name, categories in (
            command.subcommand_rules() or {command.name: command.categories}
        ).items()
        if category in categories
    ]


@_ACL.define(
    "DELUSER <username> [<username> ...]",
    "Delete users, and end their connections on all nodes.",
    Trait.CHANGES_USERS,
    Trait.NOT_IN_TRANSACTION,
    Trait.AUDITED,
)
def deluser(context: NodeContext, *names: bytes) -> Barrier:
    return _change(context, DeleteUsers(context.state.user, [*names]))


@_ACL.define(
    "DRYRUN <username> <command> [<arg> ...]",
    "Tell whether a user may run a command.",
    Trait.READS_USERS,
)
def dryrun(context: NodeContext, name: bytes, given: bytes, *arguments: bytes) -> Reply:
    call = [given.upper(), *arguments]
    user, command = _users(context).by_name.get(name), context.parser.commands.get(call[0])
    if user is None:
        raise RefusedError(f"User '{printable(name)}' not found")
    if command is None or unknown_subcommand(command, call) is not None:
        raise RefusedError(f"Command '{printable(given)}' not found")
    command.syntax.check_length(call)
    try:
        context.part(Authorizer).check_user(user, command, call)
    except DeniedError as denial:
        if denial.key is None:
            return denial.text
        text = b"User %b has no permissions to access the '%b' %b"
        return text % (name, denial.key, denial.reason.encode())
    return OK


@_ACL.define("GENPASS [<bits>]", "Return a random password; by default of 256 bits.", flags="")
def genpass(context: NodeContext, *arguments: bytes) -> Reply:
    given = _optional(context, arguments)
    bits = _DEFAULT_PASSWORD_BITS if given is None else parse_integer(given)
    if not 0 < bits <= _MAX_PASSWORD_BITS:
        raise RefusedError(
            "ACL GENPASS argument must be the number of bits for the output password, a positive "
            f"number up to {_MAX_PASSWORD_BITS}"
        )
    digits = (bits + 3) // 4
    return secrets.token_hex(digits)[:digits]  # the node's own generator could be predicted


@_ACL.define(
    "GETUSER <username>",
    "Return the flags, password hashes and rules of a user.",
    Trait.READS_USERS,
)
def getuser(context: NodeContext, name: bytes) -> Reply:
    user = _users(context).by_name.get(name)
    return None if user is None else _describe(user)


@_ACL.define("LIST", "Return all users with their rules.", Trait.READS_USERS)
def list_(context: NodeContext) -> Reply:
    by_name = _users(context).by_name
    return [_as_rules(by_name[name]) for name in sorted(by_name)]


@_ACL.define("LOAD", "Return an error: there is no ACL file.", is_listed=False)
def load(_: NodeContext) -> Reply:
    raise RefusedError("there is no ACL file: send each of its lines as ACL SETUSER")


@_ACL.define(
    "LOG [<count> | RESET]", "Return or clear this node's recent denied commands and logins."
)
def log(context: NodeContext, *arguments: bytes) -> Reply:
    given, denials = _optional(context, arguments), context.part(Logins).denials
    if given is not None and given.upper() == b"RESET":
        denials.clear()
        return OK
    count = _DEFAULT_DENIALS if given is None else parse_integer(given)
    return denials.describe(count, context.now, context.part(ClusterLevel).date_ms(context.now))


@_ACL.define("SAVE", "Do nothing: each change is on the disks before it is answered.")
def save(_: NodeContext) -> Reply:
    return OK


@_ACL.define(
    "SETUSER <username> [<rule> ...]",
    "Create or change a user, for the whole cluster.",
    Trait.CHANGES_USERS,
    Trait.NOT_IN_TRANSACTION,
)
def setuser(context: NodeContext, name: bytes, *rules: bytes) -> Barrier:
    prepared = prepare_rules([*rules])
    write = _change(context, SetUser(context.state.user, name, prepared))
    context.audit(3, [without_hash(rule) for rule in prepared])
    return write


@_ACL.define("USERS", "Return the names of all users.", Trait.READS_USERS)
def users(context: NodeContext) -> Reply:
    return sorted(_users(context).by_name)


@_ACL.define("WHOAMI", "Return the user of this connection.", flags="")
def whoami(context: NodeContext) -> Reply:
    return context.state.user_name


_ACL.define_help(flags="")


def _users(context: NodeContext) -> Users:
    return context.part(Logins).known.users


def _optional(context: NodeContext, arguments: tuple[bytes, ...]) -> bytes | None:
    """Returns a subcommand's single optional argument, if it is given."""
    if len(arguments) > 1:
        raise _ACL.refusal(SURPLUS, context.arguments[1])
    return arguments[0] if arguments else None


def _change(context: NodeContext, change: UserChange) -> Barrier:
    """Returns the write that changes the users.

    The change is validated locally first, so that a password in an invalid rule never reaches the
    log.
    """
    known = context.part(Logins).known
    changed, _ = apply_change(known.users, change, partial(check_name, context.parser.table))
    if changed.is_open and known.has_admin_password:
        raise RefusedError(
            "the user default needs a password as long as nodes are started with one "
            "(--admin-password-file)"
        )
    if known.users.is_open and not changed.is_open:
        context.state.keep_login()
    return Barrier(Write(encode_request(change)))  # later requests see the new users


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
