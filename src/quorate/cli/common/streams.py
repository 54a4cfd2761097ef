"""Makes standard output and error accept any text, in any encoding."""

import codecs
import io
import os
import sys

_SPELLINGS = {"→": "->", "…": "..."}
_ERROR_HANDLER = "quorate"


def prepare_streams() -> None:
    """Opens standard streams that are closed, and respells characters that the encoding lacks."""
    _open_closed_streams()
    codecs.register_error(_ERROR_HANDLER, _respell)
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors=_ERROR_HANDLER)


def _open_closed_streams() -> None:
    """Connects closed standard streams to /dev/null.

    Otherwise the next files that are opened, such as the write-ahead log, would get descriptors 0
    to 2, and whatever is printed would be written into them. With `closefd=False` the descriptors
    stay open when `sys.stdout` is replaced: libuv aborts the process if an event loop gets one of
    them and closes it.

    `sys.stdin` stays None: a value of `-` must not be read as empty by mistake.
    """
    while (number := os.open(os.devnull, os.O_RDWR)) <= 2:
        pass
    os.close(number)
    if sys.stdout is None:
        sys.stdout = os.fdopen(1, "w", closefd=False)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", closefd=False)


def _respell(error: UnicodeError) -> tuple[str | bytes, int]:
    """Replaces the first character that the encoding lacks; an error handler for `codecs`."""
    assert isinstance(error, UnicodeEncodeError), "streams are written to"
    character = error.object[error.start]
    if "\udc80" <= character <= "\udcff":  # an undecodable byte of an argument or a file name
        return bytes([ord(character) & 0xFF]), error.start + 1
    escaped = character.encode("ascii", "backslashreplace").decode()
    return _SPELLINGS.get(character, escaped), error.start + 1
