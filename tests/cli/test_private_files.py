"""Files with values, passwords or keys are closed to other users, whatever the umask is."""

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from tests.support.cluster import Connection, ProcessCluster
from tests.support.eventually import HANG_S, eventually
from tests.support.running import QUORATE

ROOT = Path(__file__).parents[2]
WRITERS = [
    "backup backup.tar",
    "backup - > piped.tar",
    "export data.jsonl.gz",
    "export --from backup.tar > piped.jsonl",
    "restore backup.tar --data-dir restored --cluster-id d --client 127.0.0.1:1 --peer 127.0.0.1:2",
    "cert cluster --tls-dir tls --cluster c --member 1=127.0.0.1:2,127.0.0.1:1",
    "cert client app --tls-dir tls",
]
"""Add each command that writes such a file. A node's own files are checked too."""
PUBLIC = {".crt", ".gitignore", ".pub", ".service", ".toml", ".yaml"}
"""The endings of the files that contain no secret."""


def is_public(name):
    return name.endswith(tuple(PUBLIC))


@pytest.fixture
def _no_umask():
    before = os.umask(0)
    yield
    os.umask(before)


@pytest.mark.processes
@pytest.mark.long
@pytest.mark.usefixtures("_no_umask")
def test_files_of_commands_and_nodes(tmp_path):
    options = ("--archive", str(archive := tmp_path / "archive"))
    with ProcessCluster(tmp_path / "up", nodes=1, serve_options=options) as cluster:
        cluster.start()
        with Connection(cluster.address(1)) as client:
            assert client.call("SET", "k", "v") == b"OK"
            assert client.call("ACL", "SETUSER", "u", "on", ">p") == b"OK"
        env = os.environ | {"QUORATE_SERVERS": cluster.servers[0]}
        for writer in WRITERS:
            command = ["sh", "-c", f"{shlex.join(QUORATE)} {writer}"]
            subprocess.run(command, cwd=tmp_path, env=env, check=True, timeout=HANG_S)
        eventually(lambda: any(map(Path.is_file, archive.rglob("*"))), "the node archives")
    files = [each for each in tmp_path.rglob("*") if each.is_file() and not is_public(each.name)]
    assert [each for each in files if each.stat().st_mode & 0o007] == []


def test_redirections_in_the_manual():
    """Behind `kubectl exec` or a pipe, `quorate` cannot reach the file that the shell creates."""
    unprotected = []
    for page in [ROOT / "README.md", *ROOT.glob("docs/**/*.md")]:
        for block in re.findall(r"```(?:sh|text)\n(.*?)```", page.read_text(), re.DOTALL):
            for line in block.partition("umask 077")[0].splitlines():
                target = re.search(r"(?:\s>>? |\btee |--output )([\w.][\w./@-]*)", line)
                is_own = re.match(r"\s*(sudo )?quorate (backup|export) [^|]*$", line)
                if target and not is_own and not is_public(target[1]):
                    unprotected.append(f"{page.name}: {line}")
    assert unprotected == []
