"""Completes the names of keys in `quorate shell`, with a scan of limited length."""

import os
import re
from typing import cast

from quorate.cli.shell.connection import ShellConnection
from quorate.cli.shell.text import as_word
from quorate.runtime.clock import monotonic_us

MAX_KEYS = 100
"""The most keys that are offered."""
MAX_SCAN_US = 300_000
"""No further part of a scan is asked for after this long."""
_KEYS_PER_PART = b"1000"


def complete_key(connection: ShellConnection, word: str) -> list[str]:
    """Returns the keys that begin with what was typed, in the form in which they can be typed.

    If the scan was cut short, `word` itself is among them. The editor then lists the keys, but
    inserts nothing: the key that is meant may not have been found.

    Raises:
        OSError: the connection has failed.
        ProtocolError: a reply is malformed.
    """
    is_quoted = word.startswith('"')
    certain = word[1:].partition("\\")[0].removesuffix('"') if is_quoted else word
    pattern = re.sub(rb"[\\*?\[]", rb"\\\g<0>", os.fsencode(certain)) + b"*"
    keys, is_complete = _scan(connection, pattern)
    words = sorted({as_word(key, is_quoted=is_quoted) for key in keys})
    if is_quoted:
        words = [each for each in words if each.startswith(word)]
    if words and not (is_complete and len(words) <= MAX_KEYS):
        return [word, *words[:MAX_KEYS]]
    return words


def _scan(connection: ShellConnection, pattern: bytes) -> tuple[list[bytes], bool]:
    """Returns keys that match, and whether these are all."""
    deadline = monotonic_us() + MAX_SCAN_US
    keys: list[bytes] = []
    cursor = b"0"
    while len(keys) <= MAX_KEYS and monotonic_us() < deadline:
        reply = connection.call(b"SCAN", cursor, b"MATCH", pattern, b"COUNT", _KEYS_PER_PART)
        if not isinstance(reply, list):  # the user may not scan, or the node has no majority
            break
        cursor, found = cast("tuple[bytes, list[bytes]]", reply)
        keys += found
        if cursor == b"0":
            return keys, True
    return keys, False
