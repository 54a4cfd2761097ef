"""A node treats a new command correctly by its definition alone."""

import pytest

from quorate.kv.definitions.definition import Family, Returns
from quorate.node.calls.shown_arguments import shown_arguments
from quorate.node.calls.sizes import answered_keys
from quorate.node.definitions.node_command import access_rule_of
from quorate.node.parts import COMMANDS

WITH_PASSWORD = [
    name
    for name, command in COMMANDS.items()
    if access_rule_of(command).credentials or "password" in command.syntax.text
]


def new_command(flags, **traits):
    family = Family("string")
    family.command("NEW key", flags, "A new command.", level=7, **traits)(lambda *_: None)
    return family.commands[b"NEW"]


def test_new_command_may_take_long_unless_it_is_fast():
    assert new_command("write").cost_keys([b"NEW", b"k"])
    assert not new_command("write fast").cost_keys([b"NEW", b"k"])


@pytest.mark.parametrize(
    ("flags", "returns", "keys"),
    [
        ("readonly", Returns.OTHER, [b"k"]),
        ("readonly fast", Returns.OTHER, []),
        ("readonly fast", Returns.VALUES, [b"k"]),
    ],
)
def test_reply_to_a_new_read_is_estimated_if_it_can_be_long(flags, returns, keys):
    assert answered_keys(new_command(flags, returns=returns), [b"NEW", b"k"]) == keys


@pytest.mark.parametrize("name", WITH_PASSWORD)
def test_command_with_a_password_has_a_rule_that_hides_it(name):
    """Inside a batch, everything after the name of such a command is hidden."""
    batch = [b"QUORATE.BATCH", b"1", b"1", b"1", b"2", name, b"secret"]
    assert b"secret" not in shown_arguments(batch)


@pytest.mark.parametrize("inner", ["auth secret", "HELLO 3 AUTH u secret", "ACL SETUSER u >secret"])
@pytest.mark.parametrize(
    "outer",
    [
        "ACL DRYRUN u",
        "COMMAND GETKEYS",
        "COMMAND GETKEYSANDFLAGS",
        "QUORATE.READ",
        "QUORATE.ASK id",
        "QUORATE.AWAIT 0 2000",
        "QUORATE.EXEC 0 2",
        "QUORATE.BATCH 1 1 1 4 command getkeys",
    ],
)
def test_password_of_a_command_inside_another_is_hidden(outer, inner):
    assert b"secret" not in b" ".join(shown_arguments(f"{outer} {inner}".encode().split()))


@pytest.mark.parametrize(
    "call", ["HSET auth hello 1", "QUORATE.BATCH 1 1 1 3 SET config hello 2 GET k", "ACL CAT read"]
)
def test_keys_and_values_that_look_like_such_commands_are_shown(call):
    words = call.encode().split()
    assert shown_arguments(words) == tuple(words)
