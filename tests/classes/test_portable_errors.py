"""Nodes give equal replies although their versions of Python word an error differently."""

import base64
import binascii
import json

import pytest
from tests.classes.driver import OneNode

from quorate import Replicated, command
from quorate.classes.replies import MAX_DETAIL_BYTES
from quorate.protocol.levels import Since


class Parser(Replicated):
    text: str = "{"

    @command
    def decode(self) -> None:
        base64.b32decode("not base32")

    @command
    def decode_all(self) -> None:
        try:
            self.decode()
        except ValueError as error:
            raise ExceptionGroup("all", [error, LookupError("own")]) from None

    @command
    def parse(self) -> None:
        self.text = " " + self.text
        json.loads(self.text)

    @command
    def reject(self) -> None:
        raise ValueError(self.text)

    @command
    def look_up(self) -> None:
        {}[self.text]


def new_node(level=Since.PORTABLE_ERRORS):
    return OneNode(Parser, level=level)


def reword(monkeypatch):
    """Makes `base64` raise another subclass of `ValueError`, with another message and attribute."""
    source = "class New(ValueError): pass\ndef b32decode(_):\n e = New('a')\n e.at = 3\n raise e"
    names = {"__name__": "base64"}
    exec(source, names)  # the function must belong to that module
    monkeypatch.setattr(base64, "b32decode", names["b32decode"])


@pytest.mark.parametrize("method", [Parser.decode, Parser.decode_all])
@pytest.mark.parametrize("level", [Since.PORTABLE_ERRORS - 1, Since.PORTABLE_ERRORS])
def test_the_wording_is_replicated_only_at_earlier_levels(monkeypatch, method, level):
    before = new_node(level).reply_to(method)
    reword(monkeypatch)
    assert (new_node(level).reply_to(method) == before) == (level == Since.PORTABLE_ERRORS)


@pytest.mark.parametrize("is_remote", [False, True])
def test_each_caller_gets_the_class_arguments_and_attributes_of_its_own_error(is_remote):
    node = new_node()
    replies = [node.reply_to(Parser.parse) for _ in range(2)]
    for reply, text in zip(replies, [" {", "  {"], strict=True):
        origin = node.host.replies.encode_origin(reply) if is_remote else b""
        with pytest.raises(json.JSONDecodeError, match="Expecting") as raised:
            (new_node() if is_remote else node).host.replies.result_of(reply, origin)
        assert (raised.value.doc, raised.value.pos) == (text, len(text))


def test_the_members_of_a_group_keep_their_details():
    members = pytest.RaisesExc(binascii.Error, match="."), pytest.RaisesExc(match="own")
    with pytest.RaisesGroup(*members):
        new_node().call(Parser.decode_all)


@pytest.mark.parametrize(
    ("method", "kind", "args"),
    [
        (Parser.decode, ValueError, ()),
        (Parser.reject, ValueError, ("{",)),
        (Parser.look_up, KeyError, ("{",)),
    ],
)
def test_a_node_that_did_not_run_the_command_knows_the_replicated_part(method, kind, args):
    with pytest.raises(kind) as raised:
        new_node().host.result_of(new_node().reply_to(method))
    assert raised.value.args == args


def test_a_node_keeps_a_limited_amount_of_details():
    node = new_node()
    node.instance.text = "x" * 1_000_000
    replies = [node.reply_to(Parser.parse) for _ in range(MAX_DETAIL_BYTES // 1_000_000 + 1)]
    assert node.host.replies.lacks_origin(replies[0])
    assert not node.host.replies.lacks_origin(replies[1])
