"""`compatibility.NAMES` lists what `quorate.celery` overrides, and each private name it uses."""

import ast
import importlib
import pkgutil
import re
import sys
from functools import cache
from pathlib import Path

import billiard
import celery
import kombu
import pytest

import quorate.celery
from quorate.celery.compatibility import NAMES

LIBRARIES = {each.__name__: each for each in (billiard, celery, kombu)}
MODULES = [
    importlib.import_module(f"quorate.celery.{each.name}")
    for each in pkgutil.iter_modules(quorate.celery.__path__)
    if each.name != "compatibility"
]
LISTED = {each.name for each in NAMES}
KNOWN = LISTED | sys.stdlib_module_names


@cache
def tree_of(module):
    return ast.parse(Path(module.__file__).read_text())


@cache
def private_words(path):
    return set(re.findall(r"\b_[a-z]\w*", Path(path).read_text()))


def is_private(name):
    return re.fullmatch(r"_[a-z]\w*", name) is not None


def is_from_library(module_name):
    return module_name.partition(".")[0] in LIBRARIES


def is_own(node):
    """Whether an attribute belongs to `self` or to `super()`."""
    return isinstance(node, ast.Attribute) and ast.unparse(node.value) in ("self", "super()")


def name_in(node):
    match node:
        case ast.Attribute(attr=name) | ast.FunctionDef(name=name) | ast.alias(name=name):
            return name
        case ast.Name(id=name) | ast.Constant(value=str(name)):
            return name
    return ""


def inherited_names(module):
    """Yields the overrides, and the private attributes that a class shares with its bases."""
    for definition in tree_of(module).body:
        if isinstance(definition, ast.ClassDef):
            cls = getattr(module, definition.name)
            bases = [each for each in cls.__mro__ if is_from_library(each.__module__)]
            own = {node.attr for node in ast.walk(definition) if is_own(node)} | vars(cls).keys()
            for base in bases:
                yield from (each for each in vars(cls) if each in vars(base) and each[:2] != "__")
                yield from own & private_words(importlib.import_module(base.__module__).__file__)


def foreign_names(module):
    """Yields the private names that the module imports, or looks up in other objects."""
    for node in ast.walk(tree_of(module)):
        if isinstance(node, ast.ImportFrom) and is_from_library(node.module):
            yield from filter(is_private, map(name_in, node.names))
        elif isinstance(node, ast.Attribute | ast.Constant) and not is_own(node):
            name = name_in(node)
            if is_private(name) and name not in KNOWN and is_in_libraries(name):
                yield name


def is_in_libraries(name):
    """Tells their names from those of redis-py, for example."""
    directories = [Path(each.__file__).parent for each in LIBRARIES.values()]
    return any(name in private_words(path) for each in directories for path in each.rglob("*.py"))


@pytest.mark.parametrize("module", MODULES, ids=lambda module: module.__name__)
def test_each_override_and_private_name_is_listed(module):
    assert {*inherited_names(module), *foreign_names(module)} - LISTED == set()


def test_each_listed_name_is_used():
    used = {name_in(node) for module in MODULES for node in ast.walk(tree_of(module))}
    assert LISTED - used == set()
