"""A password is read alike from files, pipes and variables."""

import asyncio
import os
from pathlib import Path

import pytest

from quorate.cli.common.cluster_options import with_password_from
from quorate.client.connection.access import ANONYMOUS, read_password
from quorate.runtime.files.secret_files import MAX_FILE_BYTES
from quorate.wire.resp_client import encode_command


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
        (lambda path: path.write_bytes(b"$ANSIBLE_VAULT;1.1\nsecret"), "ansible-vault decrypt"),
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


@pytest.mark.parametrize(
    ("value", "accepted", "chosen", "attempts"),
    [
        ("pw", "pw", "pw", 0),
        ("pw\r\n", "pw", "pw", 1),
        ("pw\n", "pw\n", "pw\n", 2),
        ("\ufeffpw\r\n", "pw", "pw", 2),
        ("\ufeffpw\r\n", "\ufeffpw", "\ufeffpw", 1),
        ("pw\n", "other", "pw", 2),
    ],
)
async def test_variable_gives_the_spelling_that_the_server_has(
    monkeypatch, value, accepted, chosen, attempts
):
    logins = []

    async def check_login(reader, writer):
        logins.append(await reader.read(1024))
        is_right = logins[-1] == encode_command("AUTH", "default", accepted)
        writer.write(b"+OK\r\n" if is_right else b"-WRONGPASS invalid\r\n")
        writer.close()

    monkeypatch.setenv("PASSWORD", value)
    async with await asyncio.start_server(check_login, "127.0.0.1", 0) as server:
        servers = [f"127.0.0.1:{server.sockets[0].getsockname()[1]}"]
        access = await asyncio.to_thread(with_password_from, "PASSWORD", ANONYMOUS, servers)
    assert (access.password, len(logins)) == (chosen.encode(), attempts)
