"""A reply has only the names of an exception's classes, which other modules may also use."""

import gc
import sys
from types import ModuleType

import pytest
from tests.classes.driver import OneNode

from quorate.classes.replies import MAX_ORIGINS

SHOP = """
import library
from quorate import Replicated, command

class Error(Exception): pass
class Empty(Exception): pass

class Shop(Replicated):
    @command
    def fail(self, statement: str) -> None:
        exec(statement)
"""
LIBRARY = "class Empty(Exception): pass\nclass Late(KeyError): pass"
NAMESAKES = f"{LIBRARY}\nclass Error(Exception): pass"


@pytest.fixture
def load(monkeypatch):
    def load(name, source):
        monkeypatch.setitem(sys.modules, name, module := ModuleType(name))
        exec(source, vars(module))
        return module

    return load


@pytest.fixture
def shop(load):
    load("library", LIBRARY)
    shop = load("shop", SHOP)
    load("framework", NAMESAKES)
    return shop


def outcome_of(shop, statement):
    node = OneNode(shop.Shop)
    reply = node.reply_to(shop.Shop.fail, statement)
    return reply, node.host.replies.encode_origin(reply)


def error_in_client(shop, *outcome):
    with pytest.raises(Exception) as raised:  # noqa: PT011 - the caller compares it
        OneNode(shop.Shop).host.replies.result_of(*outcome)
    return raised.value


def test_exception_its_cause_and_its_members_keep_their_classes(shop):
    statement = "raise ExceptionGroup('', [Error(), Empty(), library.Empty()]) from library.Late()"
    with pytest.raises(ExceptionGroup) as on_node:
        OneNode(shop.Shop).call(shop.Shop.fail, statement)
    for error in (on_node.value, error_in_client(shop, *outcome_of(shop, statement))):
        assert list(map(type, error.exceptions)) == [shop.Error, shop.Empty, shop.library.Empty]
        assert type(error.__cause__) is shop.library.Late


def test_client_may_import_the_class_under_another_module_name(shop, load):
    renamed = load("renamed", SHOP)
    assert type(error_in_client(renamed, *outcome_of(shop, "raise Error"))) is renamed.Error


@pytest.mark.long
def test_class_that_the_client_lacks_arrives_as_its_base(shop):
    outcome = outcome_of(shop, "raise type('Late', (KeyError,), {'__module__': 'unloaded'})")
    gc.collect()
    assert type(error_in_client(shop, *outcome)) is KeyError


def test_without_an_origin_an_ambiguous_class_arrives_as_its_base(shop):
    for name, expected in [("Error", shop.Error), ("library.Empty", Exception)]:
        reply, _ = outcome_of(shop, f"raise {name}")
        assert type(error_in_client(shop, reply)) is expected


def test_without_an_origin_a_library_counts_under_any_name(shop):
    shop.renamed = vars(shop).pop("library")
    reply, _ = outcome_of(shop, "raise renamed.Empty")
    assert type(error_in_client(shop, reply)) is Exception


@pytest.mark.long
def test_node_without_the_origin_names_a_class_that_the_client_lacks(shop, load):
    plugin = load("plugin", "class Gone(KeyError): pass")
    reply, _ = outcome_of(shop, "import plugin; raise plugin.Gone")
    origin = OneNode(shop.Shop).host.replies.encode_origin(reply)
    assert type(error_in_client(shop, reply, origin)) is plugin.Gone
    plugin.Gone.__module__ = "framework"
    assert type(error_in_client(shop, reply, origin)) is KeyError


@pytest.mark.long
def test_evicted_origin_gives_no_namesake(shop):
    node = OneNode(shop.Shop)
    reply, replies = (
        node.reply_to(shop.Shop.fail, "import framework; raise framework.Error"),
        node.host.replies,
    )
    for number in range(MAX_ORIGINS):
        replies.of_exception("fail", KeyError(number), b"", 1)
    assert type(error_in_client(shop, reply, replies.encode_origin(reply))) is Exception
