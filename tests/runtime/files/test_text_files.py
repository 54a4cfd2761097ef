"""Text is the same in every encoding and with any line ending."""

from pathlib import Path

import pytest

from quorate.runtime.files.text_files import TextError, decode_text, read_text


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le"])
@pytest.mark.parametrize("mark", ["", "\ufeff"])
def test_any_encoding_gives_equal_text(encoding, mark):
    assert decode_text(f"{mark}a\r\nä\r\u2028\n".encode(encoding)) == "a\nä\n\u2028\n"


@pytest.mark.parametrize("content", ["ä".encode("latin-1"), "ab".encode("utf-16")[:-1]])
def test_other_bytes_are_rejected(content):
    with pytest.raises(TextError, match="not text in UTF-8 or UTF-16"):
        decode_text(content)


def test_endless_file_is_rejected():
    with pytest.raises(TextError, match="more than 1 MiB"):
        read_text(Path("/dev/zero"))
