"""A real server of S3 for tests: MinIO on the loopback address.

A test file imports the fixtures `minio` and `bucket`, and has the marker `processes`:

    def test_something(bucket):
        store = open_store(bucket.location)  # this process and its children have the variables
        bucket.server.stop()
        bucket.server.start()
"""

import contextlib
import http.client
import itertools
import os
import shutil
import ssl
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

import boto3
import pytest

from quorate.runtime.net.local_ports import LOOPBACK, free_ports

PROGRAM = shutil.which("minio", path=Path(__file__).parents[3] / "build/minio/bin")
ACCESS_KEY = "test-access-key"
SECRET_KEY = "test-secret-key"


def variables_for(endpoint):
    """The variables with which boto3 asks this endpoint, and no file, proxy or other host."""
    return {
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_ACCESS_KEY_ID": ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "BOTO_CONFIG": os.devnull,
        "NO_PROXY": LOOPBACK,
        "no_proxy": LOOPBACK,
    }


def set_variables(monkeypatch, variables):
    """Replaces all variables of AWS that this process has."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)


class Minio:
    """A server that keeps its port and its data when it is stopped and started again.

    With an `authority` it speaks TLS, with `public.crt` and `private.key` in `directory/certs`.

    Attributes:
        environment: the variables that a client needs.
    """

    def __init__(self, directory, *, authority=None):
        self._directory = directory
        self._authority = authority
        self._process = None
        self._numbers = itertools.count(1)
        self._client = None
        (self.port,) = free_ports(1)
        self.endpoint = f"{'https' if authority else 'http'}://{LOOPBACK}:{self.port}"
        self.environment = variables_for(self.endpoint)
        if authority:
            self.environment["AWS_CA_BUNDLE"] = str(authority)

    def __enter__(self):
        if PROGRAM is None:
            pytest.skip("there is no MinIO in build/minio")
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_):
        self.stop()

    def start(self):
        """Starts the server unless it runs, and waits until it serves."""
        if self._process is not None:
            return
        settings = {
            "HOME": str(self._directory),
            "MINIO_ROOT_USER": ACCESS_KEY,
            "MINIO_ROOT_PASSWORD": SECRET_KEY,
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
            "MINIO_CALLHOME_ENABLE": "off",
            "MINIO_CI_CD": "on",  # it takes less memory, and accepts the system's own disk
        }
        options = [f"--address={LOOPBACK}:{self.port}", f"--certs-dir={self._directory}/certs"]
        log = self._directory / "log"
        with log.open("ab") as output:
            self._process = subprocess.Popen(
                [PROGRAM, "server", "--quiet", *options, self._directory / "data"],
                env=settings,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        while not self._is_serving():
            assert self._process.poll() is None, log.read_text()
            time.sleep(0.05)

    def stop(self):
        """Kills the server."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    @property
    def client(self):
        """A client of boto3 with all rights."""
        if self._client is None:
            with pytest.MonkeyPatch.context() as patch:
                set_variables(patch, self.environment)
                self._client = boto3.Session().client("s3")
        return self._client

    def new_bucket(self):
        name = f"bucket-{next(self._numbers)}"
        self.client.create_bucket(Bucket=name)
        return Bucket(self, name)

    def _is_serving(self):
        if self._authority:
            context = ssl.create_default_context(cafile=self._authority)
            connection = http.client.HTTPSConnection(LOOPBACK, self.port, context=context)
        else:
            connection = http.client.HTTPConnection(LOOPBACK, self.port)
        with contextlib.closing(connection), contextlib.suppress(ConnectionError):
            connection.request("GET", "/minio/health/cluster")
            return connection.getresponse().status == 200
        return False


@dataclass(frozen=True)
class Bucket:
    server: Minio
    name: str

    @property
    def location(self):
        return f"s3://{self.name}/some/prefix"

    @property
    def environment(self):
        return self.server.environment


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    with Minio(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.fixture
def bucket(minio, monkeypatch):
    """An empty bucket of a running server, whose variables are set in this process."""
    minio.start()
    set_variables(monkeypatch, minio.environment)
    return minio.new_bucket()
