"""The log format of ACL changes (since level 4), and the code that applies them.

Passwords are hashed first, so the log never contains one in plain text.
"""

import re
from collections.abc import Iterable, Iterator

import msgspec
from msgspec.structs import replace

from quorate.kv.acl.selectors import CheckName, RuleError, Selector
from quorate.kv.acl.users import DEFAULT_NAME, FIRST_USERS, User, Users, hash_password
from quorate.kv.definitions.access import categories_of
from quorate.kv.errors import RefusedError
from quorate.protocol.replies import OK, Reply

MAX_USERS = 1_000
MAX_USER_BYTES = 8 * 1024
"""The maximum total size of a user's name, hashes and rules. It also limits a change's rules."""
MAX_RULES = 500
"""The maximum number of rules in one change, since each is compared with all earlier rules."""

_ADMIN = categories_of("admin")
_HASH_BYTES = 64
_is_hash = re.compile(rb"[0-9a-f]{64}").fullmatch
_has_blank = re.compile(rb"[\s\0]").search
_inner_password = re.compile(rb"[\s(][<>#!]").search


class SetUser(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=7):
    """`ACL SETUSER`, sent by the user with the id `user`; `rules` are from `prepare_rules`."""

    user: str
    name: bytes
    rules: list[bytes]


class DeleteUsers(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=8):
    """`ACL DELUSER`, sent by the user with the id `user`."""

    user: str
    names: list[bytes]


class SetAdmin(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=9):
    """Sets the password of the `default` user. Only nodes can send this change."""

    password: bytes
    """The password's hash. Without `resets`, it is set only if clients need no login yet."""
    resets: bool
    """Whether to set the password unconditionally, and restore all permissions too."""


UserChange = SetUser | DeleteUsers | SetAdmin


def prepare_rules(arguments: list[bytes]) -> list[bytes]:
    """Returns the rules of `ACL SETUSER` with passwords hashed and each selector in one rule."""
    if (
        sum(map(len, arguments)) > MAX_USER_BYTES
        or sum(max(1, len(each.split())) for each in arguments) > MAX_RULES
    ):
        raise RefusedError(f"ACL SETUSER takes up to {MAX_RULES} rules and {MAX_USER_BYTES} bytes")
    hashed = {b">": b"#", b"<": b"!"}
    return [
        hashed[rule[:1]] + hash_password(rule[1:]) if rule[:1] in hashed else rule
        for rule in map(_for_all_databases, _join_selectors(iter(arguments)))
    ]


def _for_all_databases(rule: bytes) -> bytes:
    """Drops Valkey's `alldbs`, which is true of every user, and rejects per-database rules."""
    is_selector = rule.startswith(b"(")
    words = rule[1:-1].split() if is_selector else [rule]
    if any(word.lower().startswith((b"db=", b"resetdbs")) for word in words):
        raise RefusedError(
            f"Error in ACL SETUSER modifier '{_shown_rule(rule)}': Syntax error. Quorate has no "
            "permissions for single databases: use key patterns instead"
        )
    kept = [word for word in words if word.lower() != b"alldbs"]
    if len(kept) == len(words):
        return rule
    return b"(%s)" % b" ".join(kept) if is_selector else b""


def _join_selectors(arguments: Iterator[bytes]) -> Iterator[bytes]:
    for first in arguments:
        rule = first
        while rule.startswith(b"(") and not rule.endswith(b")"):
            following = next(arguments, None)
            if following is None:
                raise RefusedError(
                    f"Unmatched parenthesis in acl selector starting at '{_shown_rule(first)}'."
                )
            rule += b" " + following
        yield rule


def _shown_rule(rule: bytes) -> str:
    """Formats an invalid rule for an error, truncated before any possible password or hash."""
    found = _inner_password(rule)
    return without_hash(rule[: found.end()] + b"..." if found else rule)


def without_hash(rule: bytes) -> str:
    """Formats a rule from `prepare_rules` for logging, with any password hash hidden."""
    if rule.startswith((b"#", b"!")):
        rule = rule[:1] + b"..."
    return rule.decode(errors="replace")


def apply_change(
    users: Users, change: UserChange, check_name: CheckName | None = None
) -> tuple[Users, Reply]:
    """Applies a change, and returns the new users and the reply.

    Args:
        check_name: validates command names on the node that receives the change. It is omitted when
            the entry is applied, because nodes of different releases know different commands.

    Raises:
        RefusedError: the change is invalid, or its sender lacks permission.
    """
    match change:
        case SetUser(user, name, rules):
            users.find(user).permissions.require("acl|setuser", _ADMIN, b"", [])
            return _set_user(users, name, rules, check_name), OK
        case DeleteUsers(user, names):
            users.find(user).permissions.require("acl|deluser", _ADMIN, b"", [])
            if DEFAULT_NAME in names:
                raise RefusedError("The 'default' user cannot be removed")
            deleted = set(names)
            others = tuple(each for each in users.others if each.name not in deleted)
            return replace(users, others=others), len(users.others) - len(others)
        case SetAdmin(password, resets):
            if not (resets or users.is_open):
                return users, OK
            default = FIRST_USERS.default if resets else users.default
            return replace(users, default=replace(default, passwords=(password,))), OK


def _set_user(
    users: Users, name: bytes, rules: Iterable[bytes], check_name: CheckName | None
) -> Users:
    if _has_blank(name):
        raise RefusedError("Usernames can't contain spaces or null characters")
    user = users.by_name.get(name)
    if user is None:
        if len(users.by_name) >= MAX_USERS:
            raise RefusedError(f"a cluster has at most {MAX_USERS} users: delete one first")
        users = replace(users, last_id=users.last_id + 1)
        user = User(str(users.last_id), name)
    for rule in rules:
        try:
            user = _with_rule(user, rule, check_name)
        except RuleError as error:
            raise RefusedError(
                f"Error in ACL SETUSER modifier '{_shown_rule(rule)}': {error}"
            ) from None
    if _size(user) > MAX_USER_BYTES:
        raise RefusedError(
            f"the user would exceed {MAX_USER_BYTES} bytes: begin its rules with `reset`"
        )
    if name == DEFAULT_NAME:
        return replace(users, default=user)
    others = [user, *(each for each in users.others if each.name != name)]
    return replace(users, others=tuple(sorted(others, key=lambda each: each.name)))


def _size(user: User) -> int:
    rules = sum(len(text) for each in user.selectors for text in each.describe().values())
    return len(user.name) + _HASH_BYTES * len(user.passwords or ()) + rules


def _with_rule(user: User, rule: bytes, check_name: CheckName | None) -> User:
    first, *others = user.selectors
    match rule.lower():
        case b"":
            return user
        case b"on" | b"off" as switch:
            return replace(user, is_enabled=switch == b"on")
        case b"nopass":
            return replace(user, passwords=None)
        case b"resetpass":
            return replace(user, passwords=())
        case b"sanitize-payload" | b"skip-sanitize-payload" as switch:
            return replace(user, sanitizes=switch == b"sanitize-payload")
        case b"clearselectors":
            return replace(user, selectors=(first,))
        case b"reset":
            return User(user.id, user.name)
        case _ if rule.startswith((b"#", b"!")):
            return replace(user, passwords=_with_password(user.passwords or (), rule))
        case _ if rule.startswith(b"(") and rule.endswith(b")"):
            selector = Selector()
            for inner in rule[1:-1].split():
                selector = selector.with_rule(inner, check_name)
            return replace(user, selectors=(*user.selectors, selector))
        case _:
            return replace(user, selectors=(first.with_rule(rule, check_name), *others))


def _with_password(hashes: tuple[bytes, ...], rule: bytes) -> tuple[bytes, ...]:
    given = rule[1:]
    if not _is_hash(given):
        raise RuleError(
            "The password hash must be exactly 64 characters and contain only lowercase "
            "hexadecimal characters"
        )
    if rule.startswith(b"#"):
        return hashes if given in hashes else (*hashes, given)
    if given not in hashes:
        raise RuleError("The password you are trying to remove from the user does not exist")
    return tuple(each for each in hashes if each != given)
