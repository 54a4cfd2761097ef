"""No thread can decode a class while another thread is analysing that class.

`quorate restore` once died of SIGSEGV. msgspec analyses a class at its first decoding, and stores
the result before it is complete. A second thread that decodes meanwhile follows a null pointer.

Building a decoder does that analysis, so decoders are built at import, under the module's import
lock. Each module has its own lock. If decoders in several modules contain a class, the module that
defines the class therefore builds a decoder first.
"""

import ast
import importlib
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import msgspec
import pytest

from quorate.raft.entry import Entry

pytestmark = pytest.mark.long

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

IMPORTING_THREADS = """
import sys, threading
from quorate.raft.configuration import Configuration
from quorate.raft.entry import Entry, EntryKind

def import_and_decode():
    from quorate.codec.log import WriteRecord, decode_record, encode_record
    record = WriteRecord(1, None, (Entry(1, 1, 1, EntryKind.NO_OP, b""),))
    assert decode_record(encode_record(record)) == record

def switch(frame, event, argument):
    is_analysis = frame.f_globals["__name__"].startswith("msgspec")
    if is_analysis and any(each is Configuration for each in frame.f_locals.values()):
        thread = threading.Thread(target=import_and_decode)  # the analysis of Entry is incomplete
        thread.start()
        thread.join()

sys.setprofile(switch)
import quorate.codec.peer
import_and_decode()
"""


@pytest.mark.parametrize(
    "program", [SWITCHING_THREADS, IMPORTING_THREADS], ids=["same module", "two modules"]
)
def test_two_threads_decode_a_class_for_the_first_time(program):
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, check=False)
    assert (ended.returncode, ended.stderr) == (0, b"")


def analyses_a_type(call):
    name = ast.unparse(call.func)
    return name.startswith("msgspec.") and (
        name.endswith((".Decoder", ".convert")) or any(each.arg == "type" for each in call.keywords)
    )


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


def decoded_types(module, source):
    """Yields the type of each decoder that a module builds."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and ast.unparse(node.func).split(".")[-1] == "Decoder":
            for each in node.args + [each.value for each in node.keywords if each.arg == "type"]:
                yield eval(ast.unparse(each), vars(importlib.import_module(module)))


def classes_in(annotation, skipped=()):
    """Returns the structs, named tuples, dataclasses and typed dicts that a decoder analyses."""
    found, parts = set(), [msgspec.inspect.type_info(annotation)]
    while parts:
        part = parts.pop()
        if isinstance(part, tuple):
            parts += part
        elif isinstance(part, msgspec.inspect.Type | msgspec.inspect.Field):
            if hasattr(part, "fields"):
                if part.cls in found or part.cls in skipped:
                    continue
                found.add(part.cls)
            parts += msgspec.structs.astuple(part)
    return found


def unprotected_classes(decoders):
    """Returns the classes that two modules may analyse at once, given each decoder's module."""
    analysed_at_definition = {
        cls for module, each in decoders for cls in classes_in(each) if cls.__module__ == module
    }
    modules_of = defaultdict(set)
    for module, each in decoders:
        imported = {cls for cls in analysed_at_definition if cls.__module__ != module}
        for cls in classes_in(each, skipped=imported):
            modules_of[cls].add(module)
    return {cls for cls, modules in modules_of.items() if len(modules) > 1}


def all_decoders():
    return [
        (module, each)
        for path in PACKAGE.rglob("*.py")
        if "Decoder" in (source := path.read_text())
        for module in [".".join(path.relative_to(PACKAGE.parent).with_suffix("").parts)]
        for each in decoded_types(module, source)
    ]


def test_a_class_that_several_modules_decode_has_a_decoder_in_its_own_module():
    """If this fails, add `msgspec.msgpack.Decoder(TheClass)` at the end of the class's module."""
    decoders = all_decoders()
    assert not unprotected_classes(decoders)
    without_entry = [each for each in decoders if each[0] != Entry.__module__]
    assert Entry in unprotected_classes(without_entry)
