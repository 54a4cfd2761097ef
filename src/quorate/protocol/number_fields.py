"""Lets the settings of Raft, nodes and connections accept any kind of number."""

import sys

import msgspec


def convert_numbers(settings: msgspec.Struct) -> None:
    """Gives numbers such as `5e6` the type of their field; the compiled core accepts no other."""
    for name, kind in type(settings).__annotations__.items():
        value = getattr(settings, name)
        if kind in {int, bool} and isinstance(value, int | float) and type(value) is not kind:
            msgspec.structs.force_setattr(settings, name, kind(min(value, sys.maxsize)))
