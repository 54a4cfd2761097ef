"""`quorate watch` and `quorate feed`."""

import json
import signal
import subprocess

import pytest
from tests.support.eventually import HANG_S
from tests.support.running import QUORATE, error_of

from quorate import Clerk

pytestmark = pytest.mark.processes


@pytest.fixture
def clerk(cluster):
    """A Clerk of a cluster with a feed of `c:`, which keeps three changes."""
    with Clerk(cluster.servers) as clerk:
        for key in list(clerk.scan("c:")):
            clerk.delete(key)
        clerk.create_feed("c:", max_length=3)
        yield clerk
        clerk.delete_feed("c:")  # other files share the cluster, and no flush removes a feed


@pytest.fixture
def watch(quorate, servers):
    return lambda *options: quorate("watch", servers, "--wait=0", *options, "c:")


def test_a_feed_is_created_listed_and_deleted(quorate, servers):
    assert quorate("feed", "create", servers, "--max-length=5", "a b").stdout == b"OK\n"
    lines = quorate("feed", "list", servers).stdout.decode().splitlines()
    assert [r'"a\x20b"', r'"quorate:feed:a\x20b"', "5"] in [line.split()[:3] for line in lines]
    assert quorate("feed", "delete", servers, "a b").stdout == b"OK\n"
    for command in (("feed", "delete"), ("watch",)):
        ended = quorate(*command, servers, "a b")
        assert ended.returncode == 1
        assert "`quorate feed " in error_of(ended)


def test_the_contents_end_with_the_position_to_resume_from(clerk, watch):
    clerk.put("c:old", "1")
    present, listed = watch("--contents").stdout.decode().splitlines()
    position, event = listed.split()
    assert (present, event) == ("- present c:old 1", "listed")
    clerk.put("c:new\n", "\x1b[2J")
    clerk.delete("c:old")
    lines = watch(f"--after={position}").stdout.decode().splitlines()
    assert [line.split()[1:] for line in lines] == [
        ["set", r'"c:new\n"', r'"\x1b[2J"'],
        ["del", "c:old"],
    ]
    assert watch(f"--after={lines[0].split()[0]}").stdout.decode().splitlines() == lines[1:]


def test_json_has_bytes_as_an_export_has_them(clerk, watch):
    before = clerk.listing("c:").position
    clerk.put("c:photo", b"\xff")
    assert json.loads(watch("--json", f"--after={before}").stdout) == {
        "position": str(clerk.listing("c:").position),
        "event": "set",
        "key": "c:photo",
        "type": "string",
        "value": {"base64": "/w=="},
    }


def test_a_position_that_is_too_old(clerk, watch):
    before = clerk.listing("c:").position
    for _ in range(4):
        clerk.increment("c:n")
    ended = watch(f"--after={before}")
    assert (ended.returncode, ended.stdout) == (1, b"")
    assert error_of(ended).endswith("start again with --contents")


@pytest.mark.parametrize(
    ("options", "error"),
    [(["--after=now"], "'now' is not a position"), (["--after=1-1", "--contents"], "leave it or")],
)
def test_wrong_use(watch, options, error):
    ended = watch(*options)
    assert ended.returncode == 2
    assert error in error_of(ended)


@pytest.mark.long
@pytest.mark.parametrize(
    ("end", "status"),
    [(lambda p: p.stdout.close(), 0), (lambda p: p.send_signal(signal.SIGINT), 130)],
    ids=["closed pipe", "ctrl-c"],
)
def test_it_ends_quietly(clerk, servers, end, status):
    with subprocess.Popen(
        [*QUORATE, "watch", servers, "--contents", "c:"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as process:
        assert process.stdout.readline().endswith(b" listed\n")
        clerk.put("c:a", "1")
        assert process.stdout.readline().endswith(b" set c:a 1\n")
        end(process)
        assert (process.wait(HANG_S), process.stderr.read()) == (status, b"")
