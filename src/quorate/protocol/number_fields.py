"""Converts numbers in Raft, node and connection settings to the types of their fields.

For example, `5e6` becomes an int in an `int` field, because the compiled core requires that type.
"""

import sys

import msgspec


def convert_numbers(settings: msgspec.Struct) -> None:
    """Converts numbers such as `5e6` to their field's type, as the compiled core requires."""
    for name, kind in type(settings).__annotations__.items():
        value = getattr(settings, name)
        if kind in {int, bool} and isinstance(value, int | float) and type(value) is not kind:
            msgspec.structs.force_setattr(settings, name, kind(min(value, sys.maxsize)))
