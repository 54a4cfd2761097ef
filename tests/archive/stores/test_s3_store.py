"""The store in S3 with a real server: settings, permissions, failures, large objects."""

import json
import os
import subprocess
import sys
import traceback
import tracemalloc

import boto3
import pytest
from tests.archive.stores.s3_server import (
    ACCESS_KEY,
    SECRET_KEY,
    Minio,
    bucket,
    minio,
    set_variables,
)
from tests.support.faketime import faketime_library
from tests.support.threads import started_threads

from quorate.archive.object_store import ArchiveError
from quorate.runtime.net.local_ports import LOOPBACK
from quorate.runtime.stores.location import open_store
from quorate.runtime.stores.s3 import PART_BYTES
from quorate.runtime.tls.certificate_authority import CertificateAuthority
from quorate.storage.readables import ReadableBytes

__all__ = ["bucket", "minio"]
pytestmark = [pytest.mark.processes, pytest.mark.long]

DATA = ReadableBytes(b"data")


class Zeros:
    def __init__(self, size, *, ends_at=None):
        self.size = size
        self._end = ends_at or size

    def read_at(self, offset, length):
        return bytes(min(length, self._end - offset))


def failure_of(call, *arguments):
    with pytest.raises(ArchiveError) as raised:
        call(*arguments)
    assert SECRET_KEY not in "".join(traceback.format_exception(raised.value))
    assert "\n" not in str(raised.value)
    return str(raised.value)


def assert_all_calls_fail(store, advice):
    assert advice in failure_of(store.directories)
    assert advice in failure_of(list, store.objects("a/"))
    assert advice in failure_of(store.read, "a/b")
    assert advice in failure_of(store.open("a/b").__enter__)
    assert advice in failure_of(store.put, "a/b", DATA)
    assert advice in failure_of(store.put, "a/b", Zeros(PART_BYTES))
    assert advice in failure_of(store.remove, ["a/b"])


def allow_only(bucket, monkeypatch, *, on_bucket, on_objects):
    """Sets the variables to temporary credentials with these permissions."""
    statements = [
        {"Effect": "Allow", "Action": actions, "Resource": [f"arn:aws:s3:::{bucket.name}{path}"]}
        for actions, path in ((on_bucket, ""), (on_objects, "/some/prefix/*"))
    ]
    role = boto3.Session(region_name="us-east-1").client("sts")
    credentials = role.assume_role(
        RoleArn="arn:minio:iam:::role/archive",
        RoleSessionName="test",
        Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}),
    )["Credentials"]
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", credentials["AccessKeyId"])
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", credentials["SecretAccessKey"])
    monkeypatch.setenv("AWS_SESSION_TOKEN", credentials["SessionToken"])


def test_missing_bucket_is_not_an_empty_one(bucket):
    assert_all_calls_fail(open_store(f"s3://{bucket.name}-not"), "the bucket does not exist")


@pytest.mark.parametrize(
    ("variable", "value", "advice"),
    [
        ("AWS_ACCESS_KEY_ID", "other", "does not know the access key"),
        ("AWS_SECRET_ACCESS_KEY", f"{SECRET_KEY}-not", "Check AWS_SECRET_ACCESS_KEY"),
        ("AWS_SECRET_ACCESS_KEY", "", "a part of the credentials is missing"),
        ("AWS_ACCESS_KEY_ID", "", "there are no credentials"),
        ("AWS_SESSION_TOKEN", "old", "AWS_SESSION_TOKEN"),
        ("AWS_PROFILE", "other", "Check AWS_PROFILE"),
        ("AWS_REGION", "eu west", "Correct AWS_REGION"),
    ],
)
def test_wrong_variable_is_named(bucket, monkeypatch, variable, value, advice):
    monkeypatch.setenv(variable, value)
    assert_all_calls_fail(open_store(bucket.location), advice)


def test_endpoint_without_scheme_gets_advice(bucket, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"{LOOPBACK}:{bucket.server.port}")
    assert "as https://HOST:PORT" in failure_of(open_store(bucket.location).directories)
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"https://{LOOPBACK}:{bucket.server.port}")
    assert "with http://" in failure_of(open_store(bucket.location).directories)


def test_keys_may_end_with_a_line_break(bucket, monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", f"{ACCESS_KEY}\n")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", f"{SECRET_KEY}\r\n")
    assert open_store(bucket.location).directories() == []


def test_credentials_that_come_late_are_found(bucket, monkeypatch, tmp_path, caplog):
    caplog.set_level("INFO")
    file = tmp_path / "credentials"
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file))
    store = open_store(bucket.location)
    assert "there are no credentials" in failure_of(store.directories)
    keys = f"aws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n"
    file.write_text(keys)
    assert "malformed" in failure_of(store.directories)
    file.write_text(f"[default]\n{keys}")
    assert store.directories() == []
    assert not caplog.records


def test_permissions_of_the_manual_are_enough(bucket, monkeypatch):
    actions = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
    allow_only(bucket, monkeypatch, on_bucket=["s3:ListBucket"], on_objects=actions)
    store = open_store(bucket.location)
    store.put("a/b", Zeros(PART_BYTES + 1))
    failure_of(store.put, "a/c", Zeros(PART_BYTES + 1, ends_at=PART_BYTES))
    assert not bucket.server.client.list_multipart_uploads(Bucket=bucket.name).get("Uploads")
    assert (store.directories(), store.read("a/c"), len(store.read("a/b"))) == (
        ["a"],
        None,
        PART_BYTES + 1,
    )
    store.remove(["a/b"])
    assert store.directories() == []


def test_missing_permission_is_named(bucket, monkeypatch):
    allow_only(
        bucket, monkeypatch, on_bucket=["s3:GetBucketLocation"], on_objects=["s3:GetObjectTagging"]
    )
    store = open_store(bucket.location)
    assert "s3:ListBucket" in failure_of(store.directories)
    assert "s3:GetObject" in failure_of(store.read, "a/b")
    assert "s3:PutObject" in failure_of(store.put, "a/b", DATA)
    assert "s3:DeleteObject" in failure_of(store.remove, ["a/b"])


def test_wrong_clock_is_named(bucket):
    program = (
        "import sys, quorate.runtime.stores.location as s; s.open_store(sys.argv[1]).directories()"
    )
    ended = subprocess.run(
        [sys.executable, "-c", program, bucket.location],
        env=os.environ | {"LD_PRELOAD": faketime_library(), "FAKETIME": "+2h"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert "differ too much" in ended.stderr


def test_store_goes_on_after_an_outage(bucket):
    store = open_store(bucket.location)
    store.put("a/b", DATA)
    bucket.server.stop()
    assert failure_of(list, store.objects("a/")).startswith(
        f"cannot list {bucket.location}/a: {LOOPBACK}:{bucket.server.port} cannot be reached "
        "(Connection refused). Check"
    )
    bucket.server.start()
    assert store.read("a/b") == b"data"


def test_tls_needs_the_authority(tmp_path, monkeypatch):
    authority = CertificateAuthority.create(tmp_path / "certs")
    authority.issue("public", hosts=[LOOPBACK])
    (tmp_path / "certs/public.key").rename(tmp_path / "certs/private.key")
    with Minio(tmp_path, authority=authority.ca) as server:
        location = server.new_bucket().location
        set_variables(monkeypatch, server.environment)
        store = open_store(location)
        store.put("a/b", Zeros(PART_BYTES + 1))
        assert store.read("a/b") == bytes(PART_BYTES + 1)
        monkeypatch.delenv("AWS_CA_BUNDLE")
        assert "is not trusted" in failure_of(open_store(location).directories)


def test_only_objects_below_the_prefix_are_listed(bucket):
    for key in ("a/1", "a/empty/", "a/.hidden", "marker/"):
        bucket.server.client.put_object(Bucket=bucket.name, Key=f"some/prefix/{key}")
    bucket.server.client.put_object(Bucket=bucket.name, Key="some/prefix-2/b/1")
    store = open_store(bucket.location)
    assert (store.directories(), list(store.objects(""))) == (["a"], [("a/1", 0)])
    assert open_store(f"s3://{bucket.name}").directories() == ["some"]


@pytest.mark.soak
def test_more_objects_than_one_request_takes(bucket):
    store = open_store(bucket.location)
    names = [f"a/{number // 100:02}/{number:04}" for number in range(1010)]
    for name in names:
        store.put(name, DATA)
    assert [each.name for each in store.objects("a/", after=names[2])] == names[3:]
    store.remove(names)
    assert store.directories() == []


def test_large_object_takes_little_memory_and_no_thread(bucket):
    store = open_store(bucket.location)
    store.directories()
    threads = started_threads()
    tracemalloc.start()
    try:
        store.put("a/b", Zeros(10 * PART_BYTES))
        with store.open("a/b") as opened:
            offsets = range(0, opened.size, 100_000)
            assert sum(len(opened.read_at(each, 100_000)) for each in offsets) == 10 * PART_BYTES
        assert tracemalloc.get_traced_memory()[1] < 4 * PART_BYTES
    finally:
        tracemalloc.stop()
    assert started_threads() <= threads
