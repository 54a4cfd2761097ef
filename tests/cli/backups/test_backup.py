"""`quorate backup` and its file, with one real node."""

import contextlib
import os
import pty
import random
import re
import signal
import stat
import subprocess
import threading

import pytest
from tests.archive.stores.s3_server import bucket, minio
from tests.cli.relay import relay
from tests.server.web.site import port_of, running_cluster
from tests.storage.backups import state_in, values_in
from tests.support.eventually import HANG_S, eventually
from tests.support.in_process import quorate
from tests.support.running import QUORATE, error_of

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.cli.backups.download import download_backup
from quorate.cli.common.output_file import OutputFile
from quorate.client.connection.access import ANONYMOUS, Access
from quorate.runtime.net.local_ports import LOOPBACK, free_ports

__all__ = ["bucket", "minio"]

pytestmark = [pytest.mark.processes, pytest.mark.long]

VALUE = random.Random(1).randbytes(3_000_000)
MIDDLE = 1_000_000


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("single"), nodes=1) as cluster:
        with cluster.connect(1) as client:
            assert client.call("SET", "k", VALUE) == b"OK"
        yield cluster


@pytest.fixture
def server(single):
    return single.servers[0]


def download(servers, path, access=ANONYMOUS, timeout_s=HANG_S):
    return download_backup(servers, access, path, timeout_s=timeout_s, may_replace=False)


def failure(*arguments, **options):
    with pytest.raises(CommandFailure) as raised:
        download(*arguments, **options)
    return raised.value


def test_saves_a_private_file_and_replaces_it_only_with_force(single, server, tmp_path):
    path = tmp_path / "my backup ä.tar"
    path.write_bytes(b"old")
    assert "give another name, or --force" in str(failure([server], path))
    assert path.read_bytes() == b"old"

    ended = quorate("backup", path, "--servers", server, "--force")

    assert (ended.returncode, ended.stderr) == (0, b"")
    assert values_in(path.read_bytes(), "k") == [VALUE]
    index = state_in(path.read_bytes()).last_applied
    assert ended.stdout.decode() == (
        f"{path}: cluster {single.local.cluster_id} up to index {index}, 2.9 MiB, from {server}, "
        "checked\n"
    )
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert list(tmp_path.iterdir()) == [path]


def test_each_backup_in_a_folder_gets_its_own_name(single, server, tmp_path):
    saved = [download([server], tmp_path) for _ in range(3)]
    assert {each.path for each in saved} == set(tmp_path.iterdir())
    assert len({each.path for each in saved}) == 3
    name = rf"{single.local.cluster_id}-\d{{8}}T\d{{6}}Z-index-{saved[0].last_index}\.tar"
    assert re.fullmatch(name, saved[0].path.name)


def test_link_goes_on_pointing_to_the_backup(server, tmp_path):
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("file")
    download_backup([server], ANONYMOUS, tmp_path / "link", timeout_s=HANG_S)
    assert (tmp_path / "link").is_symlink()
    assert values_in((tmp_path / "file").read_bytes(), "k") == [VALUE]


def test_file_that_appears_meanwhile_is_kept(tmp_path):
    path = tmp_path / "b.tar"
    with contextlib.closing(OutputFile(path, may_replace=False)) as file:
        path.write_bytes(b"of another program")
        with pytest.raises(CommandFailure, match="exists"):
            file.publish("c.tar")
    assert [each.read_bytes() for each in tmp_path.iterdir()] == [b"of another program"]


def test_places_that_cannot_be_written(server, tmp_path):
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "file").touch()
    for name, text in {
        "missing/b.tar": "there is no directory",
        "pipe": "is a device or a pipe",
        "file/b.tar": "A part of this path is a file",
        "x" * 300: "Correct the path",
    }.items():
        assert text in str(failure([server], tmp_path / name))
    assert {each.name for each in tmp_path.iterdir()} == {"pipe", "file"}


def test_pipe_gets_only_the_backup(server):
    ended = quorate("backup", "-", "--servers", server)
    assert values_in(ended.stdout, "k") == [VALUE]
    assert ended.stderr.startswith(b"standard output: cluster ")
    failed = quorate("backup", "-", "--servers", f"{LOOPBACK}:{free_ports(1)[0]}")
    assert (failed.returncode, failed.stdout) == (ExitStatus.UNAVAILABLE, b"")


@pytest.mark.parametrize(("before", "after"), [(0o644, 0o640), (0o600, 0o600)])
def test_file_that_the_shell_has_created_is_not_left_world_readable(
    server, tmp_path, before, after
):
    """`quorate backup - > FILE` showed the data and the password hashes to every user."""
    path = tmp_path / "backup.tar"
    with path.open("wb") as file:
        path.chmod(before)
        subprocess.run([*QUORATE, "backup", "-", "--servers", server], stdout=file, check=True)
    assert stat.S_IMODE(path.stat().st_mode) == after
    assert values_in(path.read_bytes(), "k") == [VALUE]


def test_bucket_takes_a_backup_and_gives_it_back(server, bucket):
    named = f"{bucket.location}/b.tar"
    assert quorate("backup", named, "--servers", server).returncode == 0
    assert "--force to replace it" in error_of(quorate("backup", named, "--servers", server))
    generated = quorate("backup", bucket.location, "--servers", server).stdout.split(b": ")[0]
    for address in (named, generated.decode()):
        assert b"data: 1 key" in quorate("verify", address).stdout


def test_names_that_are_no_files(server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, text in {
        "": "the name is empty",
        "gs://bucket/b.tar": "upload it with a pipe",
        "s3://b.tar": "s3://BUCKET/NAME.tar",
        "missing/": "there is no directory missing/",
        "~/b.tar": "was not expanded",
        "b.tar.gz": "a plain tar file",
    }.items():
        ended = quorate("backup", name, "--servers", server)
        assert text in error_of(ended)
        assert ended.returncode == ExitStatus.USAGE
    assert not list(tmp_path.iterdir())


def test_file_that_cannot_grow_leaves_the_old_backup(server, tmp_path):
    path = tmp_path / "b.tar"
    path.write_bytes(b"old")
    limited = ("sh", "-c", 'ulimit -f 1000 && exec "$@"', "sh", *QUORATE)
    command = [*limited, "backup", path, "--force", "--servers", server]
    ended = subprocess.run(command, capture_output=True, timeout=HANG_S, check=False)
    assert error_of(ended).startswith(f"cannot write {path}: File too large")
    assert [each.read_bytes() for each in tmp_path.iterdir()] == [b"old"]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_leaves_no_file(single, tmp_path, number):
    in_the_middle, may_go_on = threading.Event(), threading.Event()

    def stall(_):
        in_the_middle.set()
        may_go_on.wait(HANG_S)

    with (
        relay(single.address(1), after_bytes=MIDDLE, then=stall) as address,
        subprocess.Popen(
            ["env", "--default-signal", *QUORATE, "backup", tmp_path, "--servers", address],
            stderr=subprocess.PIPE,
        ) as process,
    ):
        assert in_the_middle.wait(HANG_S)
        process.send_signal(number)
        assert process.communicate(timeout=HANG_S)[1].strip() == b"quorate: error: interrupted"
        may_go_on.set()
    assert process.returncode == ExitStatus.INTERRUPTED
    assert not list(tmp_path.iterdir())


def test_progress_on_a_terminal(server, tmp_path):
    ours, theirs = pty.openpty()
    command = [*QUORATE, "backup", tmp_path, "--servers", server]
    with open(ours, "rb", buffering=0) as terminal, subprocess.Popen(command, stderr=theirs):  # noqa: PTH123
        os.close(theirs)
        shown = b""
        with contextlib.suppress(OSError):  # the end of a terminal
            while data := terminal.read(4096):
                shown += data
    assert shown.endswith(b"\r\x1b[Kchecking 2.9 MiB\r\x1b[K")


def test_servers_that_are_down_are_skipped_and_not_waited_for(server, tmp_path):
    down = f"{LOOPBACK}:{free_ports(1)[0]}"
    error = failure([down], tmp_path, timeout_s=86_400)
    assert f"{down} did not answer" in str(error)
    assert error.status == ExitStatus.UNAVAILABLE
    assert download([down, server], tmp_path).server == server


@pytest.mark.parametrize("fault", ["ends", "changes a byte"])
def test_next_server_is_tried_if_a_download(single, server, tmp_path, fault):
    faults = []

    def harm(data):
        faults.append(fault)
        return b"" if fault == "ends" else data[:-1] + bytes([data[-1] ^ 1])

    with relay(single.address(1), after_bytes=MIDDLE, then=harm) as address:
        saved = download([address, server], tmp_path / "b.tar")
    assert faults
    assert saved.server == server
    assert values_in(saved.path.read_bytes(), "k") == [VALUE]


def test_download_that_always_breaks_is_not_repeated_for_ever(single, tmp_path):
    with relay(single.address(1), after_bytes=MIDDLE, then=lambda _: b"") as address:
        assert f"{address} did not answer" in str(failure([address], tmp_path))
    assert not list(tmp_path.iterdir())


def test_second_backup_waits_for_the_first(single, server, tmp_path):
    def refusals():
        with single.redis(1) as client:
            metrics = client.execute_command("QUORATE.METRICS").decode()
        return re.search(r'code="TRYAGAIN"\} (\d+)', metrics)[1]

    waiting = threading.Thread(target=download, args=([server], tmp_path / "b.tar"))
    with single.connect(1) as first:
        eventually(lambda: first.call("QUORATE.BACKUP", "BEGIN") == b"OK", "a backup begins")
        assert port_of(single).call("backup").status == 409
        before = refusals()
        waiting.start()
        eventually(lambda: refusals() != before, "the second backup is refused")
    waiting.join()
    assert values_in((tmp_path / "b.tar").read_bytes(), "k") == [VALUE]


def test_refused_user_is_told_what_it_needs(single, server, tmp_path):
    with single.connect(1) as client:
        client.call("ACL", "SETUSER", "operator", "on", ">secret", "+@quorate")
        client.call("ACL", "SETUSER", "saver", "on", ">secret", "+quorate.snapshot", "+acl|setuser")
    refusal = failure([server], tmp_path, Access("operator", "secret"), timeout_s=86_400)
    assert "needs a --user with +quorate.snapshot and +acl|setuser" in str(refusal)
    assert download([server], tmp_path, Access("saver", "secret")).server == server
