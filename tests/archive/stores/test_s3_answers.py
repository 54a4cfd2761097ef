"""The store in S3 with answers that MinIO does not give, from a web server of the test."""

import contextlib
import socket
import subprocess
import sys
import threading
import traceback
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from tests.archive.stores.s3_server import set_variables, variables_for

from quorate.archive.object_store import ArchiveError
from quorate.runtime.net.local_ports import LOOPBACK, free_ports
from quorate.runtime.stores.location import open_store
from quorate.runtime.stores.retries import Patience
from quorate.runtime.stores.s3 import PART_BYTES, content_md5
from quorate.storage.readables import ReadableBytes

pytestmark = [pytest.mark.long, pytest.mark.lowest_versions]

DATA = ReadableBytes(b"data")
ETAG = {"ETag": '"1"'}


class Handler(BaseHTTPRequestHandler):
    """Gives the server's answers in turn, and the last one from then on."""

    protocol_version = "HTTP/1.1"  # for `100 Continue`

    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append((self.path, self.headers, body))
        answers = self.server.answers
        status, headers, content = answers.pop(0) if len(answers) > 1 else answers[0]
        self.send_response(status)
        for name, value in (
            {"Content-Length": len(content), "Connection": "close"} | headers
        ).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = answer  # noqa: N815 - the names of http.server

    def log_message(self, *_):
        pass


@pytest.fixture
def server(monkeypatch):
    with HTTPServer((LOOPBACK, 0), Handler) as server:
        server.requests = []
        set_variables(monkeypatch, variables_for(f"http://{LOOPBACK}:{server.server_port}"))
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def store(server):  # noqa: ARG001 - it sets the variables
    return open_store("s3://bucket")


def listing(*keys, end="<IsTruncated>false</IsTruncated>"):
    contents = "".join(f"<Contents><Key>{key}</Key><Size>1</Size></Contents>" for key in keys)
    return 200, {}, f"<ListBucketResult>{contents}{end}</ListBucketResult>".encode()


def error(status, code, message):
    return status, {}, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode()


@pytest.mark.parametrize(
    "answer",
    [
        (200, {}, b""),
        (200, {}, b"<html><body>Welcome</body></html>"),
        (404, {}, b"404 page not found"),
        (301, {"Location": "/elsewhere"}, b""),
    ],
)
def test_other_web_server_is_not_an_empty_store(server, store, answer):
    server.answers = [answer]
    for call in (
        store.directories,
        lambda: list(store.objects("a/")),
        lambda: store.read("a/b"),
        lambda: store.put("a/b", DATA),
    ):
        with pytest.raises(ArchiveError, match=r"does not answer like S3.*AWS_ENDPOINT_URL"):
            call()
    assert len(server.requests) <= 12


MORE = "<IsTruncated>true</IsTruncated><NextContinuationToken>2</NextContinuationToken>"


@pytest.mark.parametrize(
    ("answers", "advice"),
    [
        ([listing("a/1", end=MORE), error(503, "SlowDown", "Wait.")], "overloaded"),
        ([listing("a/1", end="<IsTruncated>true</IsTruncated>")], "does not answer like S3"),
        ([listing(end=MORE)], "does not answer like S3"),
        ([listing("a/2", "a/1")], "does not sort by name"),
    ],
)
def test_listing_is_whole_or_fails(server, store, answers, advice):
    server.answers = answers
    with pytest.raises(ArchiveError, match=advice):
        list(store.objects("a/"))


def test_empty_page_is_not_the_end(server, store):
    server.answers = [listing(end=MORE), listing("a/1")]
    assert list(store.objects("a/")) == [("a/1", 1)]


def test_requests_have_only_what_all_servers_know(server, store, monkeypatch):
    monkeypatch.setenv("AWS_REGION", "eu-north-1")
    server.answers = [(200, ETAG, b"")]
    store.put("a/b", DATA)
    store.remove(["a/b"])
    assert [path for path, _, _ in server.requests] == ["/bucket/a/b", "/bucket?delete"]
    for _, headers, body in server.requests:
        assert headers.get_all("Content-MD5") == [content_md5(body)]
        assert "/eu-north-1/s3/" in headers["Authorization"]
        assert not [name for name in headers if "checksum" in name.lower() or name == "Expect"]


def test_body_that_breaks_off_is_fetched_again(server, store):
    short = (200, ETAG | {"Content-Length": 4}, b"da")
    server.answers = [short, (200, ETAG, b"data"), short]
    assert store.read("a/b") == b"data"
    with pytest.raises(ArchiveError, match="broke off"):
        store.read("a/b")


BUSY = error(503, "SlowDown", "Wait.")


def test_patient_store_outlasts_a_busy_server_and_says_so(server):
    lines = []
    store = open_store("s3://bucket", Patience(timeout_s=600, report=lines.append))
    server.answers = [listing("a/1", end=MORE), BUSY, (502, {}, b""), BUSY, listing("a/2")]
    assert [each.name for each in store.objects("a/")] == ["a/1", "a/2"]
    assert lines[0].startswith("trying again for ")
    assert "cannot list s3://bucket/a: " in lines[0]
    server.answers, server.requests = [error(403, "AccessDenied", "No.")], []
    with pytest.raises(ArchiveError, match="denies access"):
        store.read("a/1")
    assert len(server.requests) == 1


def test_address_that_has_never_answered_gets_less_patience(monkeypatch):
    set_variables(monkeypatch, variables_for(f"http://{LOOPBACK}:{free_ports(1)[0]}"))
    with pytest.raises(ArchiveError, match="cannot be reached"):
        open_store("s3://bucket", Patience(timeout_s=600)).directories()


@pytest.mark.parametrize(("text", "attempts"), [("1", 1), ("3\n", 3), ("many", 0), ("0", 0)])
def test_limit_of_the_operator_replaces_the_patience(server, monkeypatch, text, attempts):
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", text)
    server.answers = [BUSY]
    with pytest.raises(ArchiveError, match="overloaded" if attempts else "AWS_MAX_ATTEMPTS"):
        open_store("s3://bucket", Patience(timeout_s=600)).read("a/b")
    assert len(server.requests) == attempts


def test_part_that_fails_twice_does_not_discard_the_upload(server, store):
    created = (200, {}, b"<Result><UploadId>u</UploadId></Result>")
    completed = (200, {}, b"<Result><ETag>1</ETag></Result>")
    late_failure = error(200, "InternalError", "S3 sends the status before it joins the parts.")
    part = (200, ETAG, b"")
    server.answers = [created, part, BUSY, BUSY, part, late_failure, completed]
    store.put("a/b", ReadableBytes(bytes(PART_BYTES + 1)))
    assert [len(body) for _, _, body in server.requests[1:5]] == [PART_BYTES, 1, 1, 1]


def test_bucket_that_keeps_versions_is_reported_once(server, store, caplog):
    marker = b"<Deleted><Key>a/b</Key><DeleteMarker>true</DeleteMarker></Deleted>"
    server.answers = [(200, {}, b"<DeleteResult>%b</DeleteResult>" % marker)]
    store.remove(["a/b"])
    store.remove(["a/b"])
    assert ["keeps versions" in line for line in caplog.messages] == [True]


def test_versions_are_not_mixed_by_a_server_without_conditions(server, store):
    server.answers = [
        (206, {"ETag": '"1"', "Content-Range": "bytes 0-1/4"}, b"11"),
        (206, {"ETag": '"2"', "Content-Range": "bytes 2-3/4"}, b"22"),
    ]
    with store.open("a/b") as opened, pytest.raises(ArchiveError, match="was replaced"):
        opened.read_at(0, 4)


@pytest.mark.parametrize("token", ["secret" * 20, "secret\nsecret"])
def test_message_is_one_line_without_the_token(server, store, monkeypatch, token):
    monkeypatch.setenv("AWS_SESSION_TOKEN", token)
    server.answers = [error(400, "Strange", f"Bad\n header {token}")]
    with pytest.raises(ArchiveError) as raised:
        store.directories()
    assert "\n" not in str(raised.value)
    assert "secret" not in "".join(traceback.format_exception(raised.value))


def test_process_ends_while_a_request_hangs(monkeypatch):
    program = """
import sys, threading
from quorate.runtime.stores.location import open_store
def work():
    try:
        open_store("s3://bucket").directories()
    finally:
        print("the process has waited for the request")
threading.Thread(target=work, daemon=True).start()
sys.stdin.read()
"""
    with socket.create_server((LOOPBACK, 0)) as silent:
        set_variables(monkeypatch, variables_for(f"http://{LOOPBACK}:{silent.getsockname()[1]}"))
        command = [sys.executable, "-c", program]
        with (
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process,
            silent.accept()[0],
        ):
            assert process.communicate() == (b"", None)
    assert process.returncode == 0


class Echoed(dict):
    """The headers of an object, with the metadata that its upload began with."""

    def __init__(self, server):
        self._server = server

    def __ror__(self, headers):
        _, first, _ = self._server.requests[0]
        return headers | {name: text for name, text in first.items() if "-meta-" in name}


@pytest.mark.parametrize("is_older", [False, True])
def test_upload_that_the_server_has_forgotten_succeeds_if_the_object_is_its_own(
    server, store, is_older
):
    """MinIO answers so if the reply to an earlier attempt was lost."""
    begun = b"<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>"
    found = {"x-amz-meta-quorate-upload": "other"} if is_older else Echoed(server)
    server.answers = [(200, {}, begun), *[(200, ETAG, b"")] * 2, error(404, "NoSuchUpload", "No.")]
    server.answers.append((200, found, b""))
    with pytest.raises(ArchiveError) if is_older else contextlib.nullcontext():
        store.put("a/b", ReadableBytes(bytes(PART_BYTES + 1)))
