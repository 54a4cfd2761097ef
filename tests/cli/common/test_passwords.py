"""A password is read alike from files, pipes and variables."""

import os
from pathlib import Path

import pytest

from quorate.client.connection.access import password_in_variable, read_password
from quorate.runtime.files.secret_files import MAX_FILE_BYTES


def test_pipe_gives_its_password_again():
    reading, writing = os.pipe()
    os.write(writing, " sé cret \r\n\r\n".encode("utf-16"))
    os.close(writing)
    path = Path(f"/dev/fd/{reading}")
    assert read_password(path) == read_password(path) == " sé cret ".encode()
    os.close(reading)


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda path: path.write_bytes(b"\r\n"), "it is empty$"),
        (lambda path: path.write_bytes(b"secret\nsecret"), "it has 2 lines$"),
        (lambda path: path.write_bytes(b"secret\xe9"), "save it as UTF-8$"),
        (lambda path: path.write_bytes(b"secret" * 200_000), "more than 1 MiB$"),
        (lambda path: path.symlink_to("..data/gone"), "It is a symbolic link"),
        (lambda path: path.mkdir(), "Name a file in it"),
        (lambda path: path.symlink_to("/dev/zero"), f"more than {MAX_FILE_BYTES >> 20} MiB"),
    ],
)
@pytest.mark.long
def test_error_names_the_slip_and_not_the_password(tmp_path, make, message):
    make(tmp_path / "p")
    with pytest.raises(ValueError, match=message) as raised:
        read_password(tmp_path / "p")
    assert "secret" not in str(raised.value)


@pytest.mark.long
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("end", ["", "\r", "\r\n", "\n\n", "\x1a", "\r\n\x1a"])
def test_file_gives_the_password_that_earlier_releases_stored(tmp_path, encoding, end):
    (tmp_path / "p").write_bytes(f"sé cret {end}".encode(encoding))
    assert read_password(tmp_path / "p") == "sé cret ".encode()


def test_variable_loses_only_its_trailing_line_breaks(monkeypatch):
    monkeypatch.setenv("PASSWORD", " pw \r\n")
    assert password_in_variable("PASSWORD") == b" pw "
