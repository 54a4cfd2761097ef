"""The rules of `ObjectStore` for names. A store hides files and keys that break them."""

import re

_PART = r"(?![./])[ -.0-~]+"
_NAME = re.compile(rf"{_PART}(?:/{_PART})*")


def is_name(name: str) -> bool:
    """Whether it is printable ASCII, and no part of it is empty or begins with a dot."""
    return _NAME.fullmatch(name) is not None


def is_folder(folder: str) -> bool:
    """Whether it is a name with a slash at its end, or empty, which means the whole store."""
    return not folder or (folder.endswith("/") and is_name(folder[:-1]))
