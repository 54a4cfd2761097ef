"""Translates the source's ACL users, and finds those that differ in the cluster.

* Only missing users are copied. An existing user may be the login of an operator, of the import or
  (`default`) of the nodes, so changing it could lock them out.
* A copy keeps the original's restrictions. If Quorate cannot express one, the user is not copied.
* Password hashes are unsalted, and the import's output often ends up in a log. Hashes are therefore
  sent to the cluster, but never shown.
"""

from collections.abc import Iterator
from functools import partial

from msgspec.structs import replace

from quorate.kv.acl.selectors import RuleError, Selector
from quorate.kv.acl.user_changes import SetUser, apply_change, prepare_rules
from quorate.kv.acl.users import DEFAULT_ID, DEFAULT_NAME, FIRST_USERS, User
from quorate.kv.errors import RefusedError
from quorate.migration.commands import has_command
from quorate.migration.reports import quoted
from quorate.migration.settings.configuration import Configuration, Difference
from quorate.node.features.logins.permissions import check_name
from quorate.node.parts import COMMAND_TABLE, COMMANDS
from quorate.transfer.translation import Words

_check_name = partial(check_name, COMMAND_TABLE)
_CATEGORIES = {
    name: categories
    for command in COMMANDS.values()
    for name, categories in (
        command.subcommand_rules() or {command.name: command.categories}
    ).items()
}
"""The categories of each command or, if it has any, of its subcommands."""
_CLUSTER_ADMINISTRATION = ("@quorate", "quorate.feed|add", "quorate.feed|del")
"""`+@write` alone would let a user add and remove feeds, which Redis's rules never meant."""


def differing_users(
    source: Configuration, cluster: Configuration, own_name: bytes | None
) -> Iterator[Difference]:
    """Yields the differences. `own_name` is the user that the import logs in to the cluster as."""
    default = cluster.users.get(DEFAULT_NAME)
    needs_login = default is not None and not {b"on", b"nopass"} <= set(default)
    for name, rules in source.users.items():
        subject = f"the user {quoted(name)}"
        try:
            wanted = _restricted(_parsed(name, rules), source.disabled)
            present = _parsed(name, cluster.users[name]) if name in cluster.users else None
        except RefusedError as error:
            yield Difference(subject, f"cannot be copied, so create it yourself: {error.text}")
            continue
        if name == DEFAULT_NAME:
            yield from (Difference(subject, text) for text in _about_default(wanted, present))
        elif present is not None and not _differing_parts(wanted, present):
            continue
        elif name == own_name:
            yield Difference(subject, "is the import's own login, so change it yourself")
        elif present is None:
            yield _missing(subject, wanted, needs_login=needs_login)
        else:
            yield _changed(subject, wanted, present)


def _missing(subject: str, user: User, *, needs_login: bool) -> Difference:
    shown = _set_user(user, [b"reset"])
    if user.is_enabled and user.passwords is None and needs_login:
        text = "has no password, so a copy would open the cluster to everyone"
        return Difference(subject, f"{text}. To create it anyway", shown)
    text = "has to be created in the cluster"
    text += ". Append >PASSWORD, with its password, to this command" if user.passwords else ""
    return Difference(subject, text, shown, shown + [b"#" + each for each in user.passwords or ()])


def _changed(subject: str, wanted: User, present: User) -> Difference:
    parts = _differing_parts(wanted, present)
    text = f"differs in its {' and '.join(parts)}, and an import changes no existing user"
    resets = [b"resetkeys", b"resetchannels", b"clearselectors"]
    if "passwords" in parts and wanted.passwords:
        text += ". Append >PASSWORD, with the source's password, to this command"
    if present.passwords is None:  # or else everyone would get the new permissions
        resets.append(b"resetpass")
    elif wanted.passwords is None:
        text += ". It has no password in the source, but this command keeps the cluster's password"
        wanted = replace(wanted, passwords=present.passwords)
    return Difference(subject, text, _set_user(wanted, resets))


def _about_default(wanted: User, present: User | None) -> Iterator[str]:
    """Describes how `default` differs. A command that copies it could lock everyone out."""
    present = present or FIRST_USERS.default
    is_open = wanted.is_enabled and wanted.passwords is None
    if is_open and present.passwords is not None:
        yield "needs a password only in the cluster: give your applications a login"
    elif not is_open and present.passwords is None:
        yield (
            "is protected in the source, and is never copied. Give the cluster a password with "
            "--admin-password-file of `quorate serve`, or with `ACL SETUSER default >PASSWORD`"
        )
    elif wanted.is_enabled and "passwords" in _differing_parts(wanted, present):
        yield (
            "has a different password in the cluster, and is never copied. If applications use the "
            "source's password (requirepass), add it with `ACL SETUSER default >PASSWORD`"
        )
    if wanted.is_enabled and wanted.selectors != present.selectors:
        yield (
            "has different permissions in the source. They are not copied, because this user "
            "administers the cluster: give your applications their own users"
        )


def _differing_parts(wanted: User, present: User) -> list[str]:
    """Names what differs. Additional passwords in the cluster do not count."""
    has_passwords = (
        wanted.passwords == present.passwords
        if wanted.passwords is None or present.passwords is None
        else set(wanted.passwords) <= set(present.passwords)
    )
    are_equal = {
        "on/off state": wanted.is_enabled == present.is_enabled,
        "passwords": has_passwords,
        "permissions": wanted.selectors == present.selectors,
    }
    return [part for part, is_equal in are_equal.items() if not is_equal]


def _set_user(user: User, resets: Words) -> Words:
    """Returns the command that sets everything except the user's password hashes."""
    first, *others = (b" ".join(each.describe().values()).split() for each in user.selectors)
    flags = [b"on" if user.is_enabled else b"off", *[b"nopass"] * (user.passwords is None)]
    selectors = [b"(%s)" % b" ".join(rules) for rules in others]
    return [b"ACL", b"SETUSER", user.name, *resets, *flags, *first, *selectors]


# ---------------------------------------------------------------------- translation


def _parsed(name: bytes, listed: Words) -> User:
    """Builds a user as a node would, or raises `RefusedError`."""
    rules = [b"reset"]
    for rule in _selectors_joined(listed):
        if rule.startswith(b"("):
            rules.append(
                b"(%s)" % b" ".join(each for each in rule[1:-1].split() if _is_relevant(each))
            )
        elif _is_relevant(rule):
            rules.append(rule)
    change = SetUser(DEFAULT_ID, name, prepare_rules(rules))
    return apply_change(FIRST_USERS, change, _check_name)[0].by_name[name]


def _selectors_joined(listed: Words) -> Words:
    """Joins each selector's words. Selectors come last, and a key pattern may end with `)`."""
    first, *selectors = b" ".join(listed).split(b" (")
    return [*first.split(), *(b"(" + each for each in selectors)]


def _is_relevant(rule: bytes) -> bool:
    """Whether to keep a rule. Rules about commands that Quorate has never heard of are dropped."""
    if not rule.startswith((b"+", b"-")):
        return True
    try:
        Selector().with_rule(rule, _check_name)
    except RuleError:
        return has_command(rule[1:].decode(errors="replace").lower())
    return True


def _restricted(user: User, disabled: list[str]) -> User:
    """Denies the commands that the user's rules would allow only in Quorate.

    These are the commands that the source has disabled, and those that administer the cluster. A
    user who may change users keeps the latter, because it could grant them to itself anyway.
    """
    is_administrator = any(_allows(each, "acl|setuser") for each in user.selectors)
    denied = disabled if is_administrator else [*disabled, *_CLUSTER_ADMINISTRATION]
    selectors = []
    for each in user.selectors:
        selector = each
        for subject in denied:
            if _allows(each, subject):
                selector = selector.with_rule(f"-{subject}".encode(), None)
        if _allows(each, "bgsave") and not _allows(selector, "bgsave"):  # it is in `@quorate`
            selector = selector.with_rule(b"+bgsave", None)
        selectors.append(selector)
    return replace(user, selectors=tuple(selectors))


def _allows(selector: Selector, subject: str) -> bool:
    """Whether a selector allows any part of a command or of an `@category`."""
    return any(
        selector.allows_command(name, categories, b"")
        for name, categories in _CATEGORIES.items()
        if subject in {name, name.partition("|")[0]}
        or (subject.startswith("@") and subject[1:] in categories)
    )
