"""Generates the `QUORATE.STATUS` reference from the docstrings of the status structs."""

import ast
import inspect
from itertools import pairwise
from pathlib import Path
from types import NoneType, UnionType
from typing import Annotated, get_args, get_origin

import msgspec
from scripts.reference import REFERENCE, generated_note

from quorate.protocol.status import NodeStatus

INTRODUCTION = """\
# Status

`QUORATE.STATUS` returns one JSON object, a [NodeStatus](#nodestatus). A node answers even if it
cannot reach a majority.

"""
JSON_TYPES = {bool: "boolean", int: "integer", str: "string", NoneType: "null"}


def describe_type(annotation: object, structs: list[type[msgspec.Struct]]) -> str:
    """Describes a type in JSON terms, and appends any new structs that it uses to `structs`."""
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is UnionType:
        return " or ".join(describe_type(each, structs) for each in arguments)
    if origin is Annotated:
        return describe_type(arguments[0], structs)
    if origin is tuple:
        return f"array of {describe_type(arguments[0], structs)}"
    assert isinstance(annotation, type)
    if not issubclass(annotation, msgspec.Struct):
        return JSON_TYPES[annotation]
    if annotation not in structs:
        structs.append(annotation)
    return f"[{annotation.__name__}](#{annotation.__name__.lower()})"


def field_meanings(struct: type[msgspec.Struct]) -> dict[str, str]:
    """Returns the docstring below each field, with a lower-case first letter."""
    (definition,) = ast.parse(inspect.getsource(struct)).body
    assert isinstance(definition, ast.ClassDef)
    meanings = {}
    for pair in pairwise(definition.body):
        match pair:
            case ast.AnnAssign(target=ast.Name(name)), ast.Expr(ast.Constant(str(text))):
                meanings[name] = text[0].lower() + text[1:]
    return meanings


def section(struct: type[msgspec.Struct], structs: list[type[msgspec.Struct]]) -> str:
    summary, meanings = inspect.getdoc(struct), field_meanings(struct)
    rows = "".join(
        f"| `{field.encode_name}` | {describe_type(field.type, structs)} "
        f"| {' '.join(meanings[field.name].split()).replace('None', 'null')} |\n"
        for field in msgspec.structs.fields(struct)
    )
    return (
        f"\n## {struct.__name__}\n\n{summary}\n\n| field | type | meaning |\n|---|---|---|\n{rows}"
    )


def pages() -> dict[Path, str]:
    text = INTRODUCTION + generated_note("the docstrings of `NodeStatus` and its parts")
    structs: list[type[msgspec.Struct]] = [NodeStatus]
    for struct in structs:  # grows as sections name further structs
        text += section(struct, structs)
    return {REFERENCE / "status.md": text}
