"""A node treats a new command correctly by its definition alone."""

import pytest

from quorate.kv.definitions.definition import Family, Returns
from quorate.node.calls.shown_arguments import shown_arguments
from quorate.node.calls.sizes import answered_keys
from quorate.node.parts import COMMANDS
from quorate.node.requests.node_command import access_rule_of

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
