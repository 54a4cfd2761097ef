"""Decoders are built at import, before threads can share them.

`quorate restore` once died of SIGSEGV. msgspec analyses a class at its first decoding, and stores
the result before it is complete. A second thread that decodes meanwhile follows a null pointer.
"""

import ast
import subprocess
import sys
from pathlib import Path

import pytest

PACKAGE = Path(__file__).parents[2] / "src/quorate"

SAFE_AT_FIRST_USE = (
    "kv/data/types/",  # only built-in types, for which msgspec stores nothing
    "cli/serve/",  # the main thread converts the options before any other does
    "cli/shell/prompt.py",  # this and the rest: only the main thread
    "admin/backup_client.py",
    "server/web/api_call.py",
)

SWITCHING_THREADS = """
import sys, threading
from quorate.archive.contents import PieceContents, decode_piece, encode_piece
from quorate.archive.names import Piece
from quorate.raft.entry import Entry, EntryKind

entry = Entry(index=1, term=1, time_ms=1, kind=EntryKind.NO_OP, data=b"")
contents = PieceContents((entry,), {1: 0})
data = encode_piece(contents)

def decode():
    assert decode_piece(data, Piece(1, 1, "writer", len(data)), "piece") == contents

def switch(frame, event, argument):
    if frame.f_code.co_name == "__hash__":  # msgspec hashes the annotations of a class
        thread = threading.Thread(target=decode)
        thread.start()
        thread.join()

sys.setprofile(switch)
decode()
"""


@pytest.mark.long
def test_two_threads_decode_the_first_pieces_of_an_archive():
    ended = subprocess.run(
        [sys.executable, "-c", SWITCHING_THREADS], capture_output=True, check=False
    )
    assert (ended.returncode, ended.stderr) == (0, b"")


def analyses_a_type(call):
    name = ast.unparse(call.func)
    return name.startswith("msgspec.") and (
        name.endswith((".Decoder", ".convert")) or any(each.arg == "type" for each in call.keywords)
    )


@pytest.mark.long
def test_no_function_builds_a_decoder():
    places = {
        f"{path.relative_to(PACKAGE)}:{node.lineno}"
        for path in PACKAGE.rglob("*.py")
        if "msgspec." in (source := path.read_text())
        for function in ast.walk(ast.parse(source))
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda)
        for node in ast.walk(function)
        if isinstance(node, ast.Call) and analyses_a_type(node)
    }
    assert not {place for place in places if not place.startswith(SAFE_AT_FIRST_USE)}
