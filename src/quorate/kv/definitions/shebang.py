"""Parses the shebang line of a script or function library, such as `#!lua flags=no-writes`."""

import re

from quorate.kv.errors import RefusedError, printable

FLAGS = ("no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys")
"""Only the first two have an effect."""

_MAX_LINE_BYTES = 1024
_WORD = re.compile(rb"""(?=\S)([^\s"']*+)(?:"([^"]*)"|'([^']*)')?(?:\s+|$)""")
_is_name = re.compile(rb"\w+").fullmatch


def _words(source: bytes, *, if_endless: str, if_malformed: str) -> list[bytes]:
    """Splits the first line. The end of a word may be quoted."""
    end = source.find(b"\n", 0, _MAX_LINE_BYTES)
    if end < 0:
        raise RefusedError(if_endless)
    words, position = [], 0
    while position < end:
        found = _WORD.match(source, position, end)
        if found is None:
            raise RefusedError(if_malformed)
        words.append(b"".join(found.groups(b"")))
        position = found.end()
    return words


def script_flags(source: bytes) -> tuple[str, ...] | None:
    """Returns a script's flags; None if it has no shebang line."""
    if not source.startswith(b"#!"):
        return None
    engine, *options = _words(
        source, if_endless="Invalid script shebang", if_malformed="Invalid engine in script shebang"
    )
    if engine != b"#!lua":
        raise RefusedError(f"Unexpected engine in script shebang: {printable(engine)}")
    given = set()
    for option in options:
        if not option.startswith(b"flags="):
            raise RefusedError(f"Unknown lua shebang option: {printable(option)}")
        listed = option.removeprefix(b"flags=")
        for flag in map(printable, listed.split(b",") if listed else []):
            if flag not in FLAGS:
                raise RefusedError(f"Unexpected flag in script shebang: {flag}")
            given.add(flag)
    return tuple(flag for flag in FLAGS if flag in given)


def library_name(source: bytes) -> bytes:
    """Returns the name declared in a library's shebang line."""
    if not source.startswith(b"#!"):
        raise RefusedError("Missing library metadata")
    invalid = "Invalid library metadata"
    engine, *options = _words(source, if_endless=invalid, if_malformed=invalid)
    name = None
    for option in options:
        if not option.lower().startswith(b"name="):
            raise RefusedError(f"Invalid metadata value given: {printable(option)}")
        if name is not None:
            raise RefusedError("Invalid metadata value, name argument was given multiple times")
        name = option.partition(b"=")[2]
    if name is None:
        raise RefusedError("Library name was not given")
    if not _is_name(name):
        raise RefusedError(
            "Library names can only contain letters, numbers, or underscores(_) and must be at "
            "least one character long"
        )
    if engine.lower() != b"#!lua":
        raise RefusedError(f"Engine '{printable(engine[2:])}' not found")
    return name
