"""The fast path of permission checks, compared with the general path."""

import random

import pytest

from quorate.kv.acl.permissions import Permissions
from quorate.kv.acl.selectors import RuleError, Selector
from quorate.kv.catalogue import COMMANDS
from quorate.kv.data.feed_definition import Feed
from quorate.kv.data.feeds import FeedTable
from quorate.kv.errors import RefusedError
from quorate.node.service import TABLE

DEFINITIONS = [*COMMANDS.values(), *TABLE.commands]
SPECIAL = [
    command
    for command in DEFINITIONS
    if command.has_key_finder or command.subcommands is not None or command.channel_right
]
RULES = rb"""
    +@all -@dangerous -@write +@read -@scripting -set +get -object|freq -script|load -xgroup
    -select +select|0 +select| +sort|a:1 &a:* &* ~* %R~* %RW~* ~a:* %R~a:* %W~a:* ~b* %R~b* ~a:1
    ~a?* ~[ab]* ~a\* ~a\** ~a*1* ~*:1 ~q* ~quorate:feed:*
""".split()
WORDS = [
    *rb"a:1 a:2 a:* a a* a? a\ b b:1 [ab] -1 0 1 2 GET BY STORE STREAMS FREQ LOAD CREATE".split(),
    b"",
    b"quorate:feed:1",
]
FEEDS = FeedTable([Feed(b"quorate:feed:1", b"a:", 1)])


def selector_of(rules):
    selector = Selector()
    for rule in rules:
        try:
            selector = selector.with_rule(rule, None)
        except RuleError:  # a pattern after `~*` or `&*`
            continue
    return selector


def permissions_of(*selectors):
    return Permissions(b"app", tuple(selector_of(rules) for rules in selectors))


def random_rules(rng):
    return [rng.choice([b"+@all", b"+@all", b"-@all"]), *rng.sample(RULES, rng.randint(0, 5))]


def outcome(check, *call):
    try:
        check(*call)
    except RefusedError as error:
        return type(error), str(error), vars(error)
    return None


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_both_paths_give_the_same_decisions_and_errors(seed):
    rng, fast, denied = random.Random(seed), 0, 0
    for _ in range(100):
        selectors = [random_rules(rng) for _ in range(rng.choice([1, 1, 2]))]
        permissions, twin = permissions_of(*selectors), permissions_of(*selectors)
        commands = [*rng.sample(DEFINITIONS, 4), *rng.sample(SPECIAL, 4)]
        for command in rng.choices(commands, k=40):
            count = max(0, abs(command.syntax.arity) + rng.randint(-2, 3))
            words = rng.choices(rng.sample(WORDS, 4), k=count)
            call = (
                command,
                [command.name.upper().encode(), *words],
                FEEDS,
                rng.choice([None, 4, 10, 11]),
            )
            expected = outcome(twin.check_fully, *call)
            assert outcome(permissions.check, *call) == expected, (selectors, call[1:])
            fast += expected is None and permissions.is_plainly_allowed(*call[:2])
            denied += expected is not None
    assert min(fast, denied) > 400


def test_no_key_finder_rejects_a_call():
    """The fast path skips the key finder for a user who may use all keys."""
    rng = random.Random(0)
    for command in COMMANDS.values():
        for _ in range(100 if command.has_key_finder else 0):
            words = rng.choices(WORDS, k=abs(command.syntax.arity) + rng.randint(-1, 4))
            arguments = [command.name.upper().encode(), *words]

            assert outcome(command.used_keys, arguments) is None


@pytest.mark.parametrize("keys", ["~*", "~other:* ~bull:* %R~prices:*"])
@pytest.mark.parametrize(
    "call",
    [
        "HGET bull:1 data",
        "SET bull:1:lock token PX 30000",
        "DEL bull:1 bull:2",
        "MSET bull:1 one bull:2 two",
        "EVALSHA sha 2 bull:wait bull:active argument",
    ],
)
def test_ordinary_users_take_the_fast_path(keys, call):
    permissions = permissions_of(f"{keys} +@all -@dangerous +info".encode().split())
    arguments = call.encode().split()

    assert permissions.is_plainly_allowed(COMMANDS[arguments[0]], arguments)


@pytest.mark.parametrize(
    ("rules", "call"),
    [
        ("~a:* +@all", "SORT a:1 BY a:*"),
        ("~a:* +@all", "MSET a:1 one b two"),
        ("~a:* +@all", "DEL " + "a:1 " * 300 + "b"),
        ("%R~a:* +@all", "SET a:1 one"),
        ("%W~a:* +@all", "SET a:1 one GET"),
        ("~a\\* +@all", "GET a\\b"),
        ("~* +get|", "GET a"),
        ("~* +@all -script|load", "SCRIPT LOAD source"),
        ("~* +@all", "PUBLISH channel message"),
    ],
    ids=lambda text: text[:30],
)
def test_a_call_that_only_resembles_an_ordinary_one_is_denied(rules, call):
    arguments = call.encode().split()

    with pytest.raises(RefusedError, match="NOPERM"):
        permissions_of(rules.encode().split()).check(COMMANDS[arguments[0]], arguments, FEEDS)
