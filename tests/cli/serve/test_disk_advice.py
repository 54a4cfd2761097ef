"""Errors of the file system come with advice that fits them."""

import errno
import os
import subprocess
import sys

import pytest

from quorate.runtime.files.system_errors import explained
from quorate.runtime.net.local_ports import free_ports

COMMAND = f"{sys.executable} -m quorate.cli"


def error_of(command, *, root=""):
    """Runs a shell command that has to fail, in a mount name space of its own.

    Args:
        command: for the shell.
        root: commands that need root, such as mounts; if they fail, the test is skipped.
    """
    script = f"{root or ':'} || exit 77; {command}"
    isolated = ["unshare", "--map-root-user", "--mount", "sh", "-c", script]
    ended = subprocess.run(isolated, capture_output=True, text=True, timeout=60, check=False)
    if ended.returncode == 77 or ended.stderr.startswith("unshare"):
        pytest.skip(f"no file system can be mounted here: {ended.stderr}")
    assert ended.returncode == 1, ended
    (line,) = ended.stderr.splitlines()
    assert line.startswith("quorate: error: ")
    assert "stop the program that uses it" not in line
    return line


def serve(directory):
    client, peer = free_ports(2)
    return (
        f"exec {COMMAND} serve --id 1 --data-dir {directory}/data "
        f"--member 1=127.0.0.1:{peer},127.0.0.1:{client} --initialize c"
    )


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.parametrize("command", ["serve", "up"])
def test_a_read_only_file_system(tmp_path, command):
    mount = f"mount -t tmpfs none {tmp_path} && mount -o remount,ro {tmp_path}"
    run = serve(tmp_path) if command == "serve" else f"exec {COMMAND} up --dir {tmp_path}/c"
    line = error_of(run, root=mount)
    assert f"{tmp_path}/" in line
    assert "Read-only file system. The file system is mounted read-only: mount it" in line


@pytest.mark.long
@pytest.mark.processes
def test_a_full_file_system(tmp_path):
    line = error_of(serve(tmp_path), root=f"mount -t tmpfs -o size=1m none {tmp_path}")
    assert "no space left to preallocate" in line
    assert "free some space" in line


@pytest.mark.long
@pytest.mark.processes
def test_a_limit_on_file_sizes(tmp_path):
    line = error_of(f"ulimit -f 100; {serve(tmp_path)}")
    assert "File too large. Raise the limit on the size of files" in line
    assert "ulimit -f" in line


@pytest.mark.parametrize(
    ("number", "advice"),
    [
        (errno.EACCES, f"User {os.geteuid()}, which runs this, needs the right"),
        (errno.EDQUOT, "raise the quota"),
        (errno.EMFILE, "ulimit -n"),
        (errno.ENOLCK, "choose a directory on a local disk"),
        (errno.ENOSYS, "choose a directory on a local disk"),
        (errno.ENOTDIR, "correct the path"),
        (errno.ESTALE, "mount it again"),
    ],
)
def test_advice_for_rare_errors(number, advice):
    text = explained(OSError(number, os.strerror(number)))
    assert text.startswith(os.strerror(number))
    assert advice in text
