"""`quorate check` as a command."""

import gzip
import json
import os

import pytest
from tests.support import running


def line(operation, value, call, end, **more):
    """Returns a line on key k; `value` is the result of a get, or the argument of a write."""
    role = "result" if operation == "get" else "argument"
    record = {"client": 1, "operation": operation, "key": "k", "call": call, "return": end}
    return json.dumps(record | ({} if end is None and role == "result" else {role: value}) | more)


GOOD = [line("put", "a", 0, 1), line("append", "b", 2, None), line("get", "ab", 3, 4)]
BAD = [*GOOD, line("get", "a", 5, 6)]


@pytest.fixture
def history(tmp_path):
    def write(lines):
        path = tmp_path / "history.jsonl"
        path.write_text("\n".join(lines))
        return path

    return write


def test_good_history(quorate, history):
    path = history(GOOD)
    ended = quorate("check", path)
    assert (ended.returncode, ended.stderr) == (0, b"")
    assert ended.stdout == b"ok: linearizable; 3 operations (1 pending) of 1 client on 1 key\n"
    assert list(path.parent.iterdir()) == [path]


def test_bad_history_shows_the_break(quorate, history):
    path = history(BAD)
    ended = quorate("check", path)
    assert (ended.returncode, ended.stderr) == (1, b"")
    page = path.with_name("history.jsonl.html")
    assert ended.stdout.decode().splitlines() == [
        "illegal: not linearizable, at 1 key; 4 operations (1 pending) of 1 client on 1 key",
        "",
        'key "k": Nothing explains client 1\'s get → "a" (called 5, returned 6).',
        '  The longest linearization has 3 of 4 operations; after it the value is "ab".',
        '  The value was "a" until client 1\'s append "b" (called 2, never returned) took effect.',
        "  its last operations:",
        '    client 1\'s put "a" (called 0, returned 1)',
        '    client 1\'s append "b" (called 2, never returned)',
        '    client 1\'s get → "ab" (called 3, returned 4)',
        "  operations that are not part of it:",
        '    client 1\'s get → "a" (called 5, returned 6)',
        "",
        f"page: {page}",
    ]
    assert page.read_text().startswith("<!doctype html>")


@pytest.mark.parametrize(("lines", "status"), [(GOOD, 0), (BAD, 1)], ids=["good", "bad"])
def test_page_is_written_to_given_file(quorate, tmp_path, lines, status):
    page = tmp_path / "page.html"
    ended = quorate("check", "-", "--html", page, stdin="\n".join(lines).encode())
    assert ended.returncode == status
    assert page.exists()


def test_timeout_is_unknown(quorate, history):
    ended = quorate("check", history(GOOD), "--timeout", 0)
    assert ended.returncode == 2
    assert ended.stdout.startswith(b"unknown: not decided in time, at 1 key; 3 operations")


def test_bad_line_is_named(quorate, history):
    path = history([*GOOD, line("get", "x", 5, 4)])
    ended = quorate("check", path)
    assert (ended.returncode, ended.stdout) == (2, b"")
    assert ended.stderr.decode() == (
        f"quorate: error: {path}, line 4: it returned at 4, before its call at 5; "
        "docs/internals/testing.md#history-checker "
        "describes the format\n"
    )


def test_missing_file(quorate, tmp_path):
    ended = quorate("check", tmp_path / "none")
    assert ended.returncode == 2
    assert b"No such file or directory" in ended.stderr


def test_page_that_cannot_be_written(quorate, tmp_path):
    for lines, status in ((GOOD, 2), (BAD, 1)):
        ended = quorate(
            "check", "-", "--html", tmp_path / "no" / "page", stdin="\n".join(lines).encode()
        )
        assert ended.returncode == status
        assert ended.stdout.startswith((b"ok", b"illegal"))
        assert b"choose another file with --html" in ended.stderr


@pytest.mark.parametrize("content", [b"", b"\n \r\n", b"\xef\xbb\xbf"])
def test_empty_history_is_an_error(quorate, content):
    ended = quorate("check", "-", stdin=content)
    assert (ended.returncode, ended.stdout) == (2, b"")
    assert ended.stderr.startswith(b"quorate: error: - holds no operation, so there is nothing to")


@pytest.mark.long
@pytest.mark.parametrize("encoding", ["latin-1", "cp437", "ascii", "utf-16"])
def test_output_fits_any_encoding(encoding):
    lines = [line("put", "ü", 1, 2, key="k€é"), line("get", None, 3, 4, key="k€é")]
    ended = running.quorate(  # only a new interpreter reads the variable
        *("check", "-", "--html", os.devnull),
        stdin="\n".join(lines).encode(),
        env={"PYTHONIOENCODING": encoding},
    )
    assert (ended.returncode, ended.stderr) == (1, b"")
    shown = ended.stdout.decode("utf-8" if encoding == "ascii" else encoding)  # click's choice
    assert "Nothing explains client 1's get" in shown
    if encoding == "latin-1":
        assert 'key "k\\u20acé": Nothing explains client 1\'s get -> ' in shown


@pytest.mark.parametrize(
    "save",
    [
        lambda text: text.encode("utf-8-sig"),
        lambda text: text.encode("utf-16"),
        lambda text: text.encode("utf-16-be"),
        lambda text: text.encode("utf-32"),
        lambda text: text.replace("\n", "\r\n").encode(),
        lambda text: text.replace("\n", "\r").encode(),
        lambda text: f"\n{text}\n\n  \n".encode(),
    ],
)
def test_text_encodings_are_recognized(quorate, tmp_path, save):
    path = tmp_path / "saved.jsonl"
    path.write_bytes(save("\n".join(GOOD)))
    ended = quorate("check", path)
    assert (ended.returncode, ended.stderr) == (0, b"")
    assert ended.stdout.startswith(b"ok: linearizable; 3 operations")


def test_other_encoding_is_rejected(quorate, tmp_path):
    path = tmp_path / "saved.jsonl"
    lines = [*GOOD, line("put", "E", 5, 6).replace("E", "é")]
    path.write_bytes("\n".join(lines).encode("latin-1"))
    ended = quorate("check", path)
    assert (ended.returncode, ended.stdout) == (2, b"")
    assert f"{path}: it is not text in UTF-8 or UTF-16".encode() in ended.stderr


def test_compressed_history_is_read(quorate):
    data = gzip.compress(line("get", "", 1, 2).encode())
    assert quorate("check", "-", stdin=data).returncode == 0
    ended = quorate("check", "-", stdin=data[:-3])
    assert ended.returncode == 2
    assert "its gzip data is damaged" in running.error_of(ended)


def test_other_file_is_named(quorate):
    error = running.error_of(quorate("check", "-", stdin=b"REDIS0011\xfa\x09"))
    assert error.endswith("it is an RDB file of Redis: `quorate import` reads it")
