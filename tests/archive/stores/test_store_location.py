"""The locations of archives, as operators write them."""

import subprocess
import sys

import pytest

from quorate.runtime.stores.location import open_store


@pytest.mark.parametrize(
    ("location", "meant"),
    [
        ("/mnt/archive/", "/mnt/archive"),
        ("/mnt/at 12:00/100%25", "/mnt/at 12:00/100%25"),
        ("file:///mnt/my%20archive/", "/mnt/my archive"),
        ("FILE://localhost/mnt/archive", "/mnt/archive"),
        ("file:/mnt/archive", "/mnt/archive"),
        ("s3://bucket", "s3://bucket"),
        ("s3://bucket/", "s3://bucket"),
        ("S3://my.bucket/Größe 1//two/", "s3://my.bucket/Größe 1/two"),
    ],
)
def test_location_is_understood(location, meant):
    assert open_store(location).location("") == meant


@pytest.mark.parametrize("name", ["archive", "s3", "s3/archive", "./host:/archive", "at-12:00"])
def test_relative_folder_is_fixed_and_not_made(tmp_path, monkeypatch, name):
    monkeypatch.chdir(tmp_path)
    assert open_store(name).location("") == str(tmp_path / name)
    assert not list(tmp_path.iterdir())


@pytest.mark.long
@pytest.mark.parametrize(
    ("location", "advice"),
    [
        ("", "is empty"),
        ("~/archive", "was not expanded"),
        ("'/mnt/archive'", "quotes"),
        ('"s3://key:SECRET@bucket"', "quotes"),
        ("s3://bucket/prefix\n", "spaces"),
        ("file:///mnt/%00", "zero byte"),
        ("file://mnt/archive", "three slashes"),
        ("file://", "three slashes"),
        ("https://key:SECRET@s3.example.com/bucket", "AWS_ENDPOINT_URL"),
        ("gs://bucket/prefix", "gs:// is not supported"),
        ("server:/export/archive", "mount it"),
        ("s3:/bucket", "two slashes"),
        ("s3:bucket", "two slashes"),
        ("s3//bucket", "two slashes"),
        ("arn:aws:s3:::bucket", "s3://BUCKET/PREFIX"),
        ("s3://", "bucket is missing"),
        ("s3:///prefix", "bucket is missing"),
        ("s3://$BUCKET/prefix", "not the name of a bucket"),
        ("s3://key:SECRET@bucket", "AWS_SECRET_ACCESS_KEY"),
        ("s3://key:SECRET/SECRET@bucket", "AWS_SECRET_ACCESS_KEY"),
        ("s3://bucket/prefix?secret=SECRET", "no options"),
        ("s3://minio:9000/bucket", "not a server"),
        ("s3://bucket.s3.amazonaws.com/prefix", "not a server"),
        ("s3://quick--usw2-az1--x-s3", "general purpose bucket"),
        ("s3://bucket/../other", "cannot be a part of the prefix"),
    ],
)
def test_wrong_location_gets_advice(location, advice):
    with pytest.raises(ValueError, match=advice) as raised:
        open_store(location)
    assert "SECRET" not in str(raised.value).replace("AWS_SECRET", "")


@pytest.mark.long
def test_only_s3_needs_boto3():
    program = """
import sys
sys.modules["boto3"] = sys.modules["botocore"] = sys.modules["urllib3"] = None
from quorate.runtime.stores.location import open_store
open_store("folder")
open_store("s3://bucket")
"""
    ended = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=False
    )
    last_line = ended.stderr.splitlines()[-1]
    assert last_line.startswith("ValueError: s3:// needs the package boto3")
    assert "pip install" in last_line
