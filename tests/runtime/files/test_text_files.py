import codecs
import io

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.runtime.files.text_files import TextError, text_lines

ENCODINGS = ("utf-8", "utf-8-sig", "utf-16", "utf-32")
texts = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\r\n\x1a\ufeff\0"))


@pytest.mark.long
@given(st.lists(texts), st.sampled_from(ENCODINGS), st.sampled_from(["\n", "\r\n", "\r"]))
def test_any_encoding_gives_equal_lines(lines, encoding, end):
    data = "".join(f"{line}{end}" for line in lines).encode(encoding)
    assert list(text_lines(io.BytesIO(data))) == lines


def test_the_last_line_needs_no_end():
    assert list(text_lines(io.BytesIO(b"a\n\nb"))) == ["a", "", "b"]


def test_a_line_longer_than_a_chunk():
    text = "ä" * 100_000
    assert list(text_lines(io.BytesIO(f"{text}\r\n{text}".encode()))) == [text, text]


@pytest.mark.parametrize(
    ("data", "line", "problem"),
    [
        (b"a\nb\xe4", 2, "byte 0xE4 at column 2 is not UTF-8"),
        (codecs.BOM_UTF8 + b"\x80", 1, "byte 0x80 at column 1 is not UTF-8"),
        (codecs.BOM_UTF16_LE + b"a\0\n\0b", 2, "not utf-16"),
    ],
)
def test_a_line_that_is_no_text(data, line, problem):
    with pytest.raises(TextError, match=problem) as caught:
        list(text_lines(io.BytesIO(data)))
    assert caught.value.line == line
