"""Sets boto3 up for short waits, and for servers that have only the older parts of the S3 API.

The variables and files of AWS give the endpoint, the region and the credentials. With an endpoint
of its own, botocore puts the bucket into the path unless the configuration file says otherwise.
"""

import base64
import contextlib
import hashlib
import logging
import os
import threading
from datetime import datetime
from typing import Any, TypeAlias

import boto3
import botocore.session
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.exceptions import NoCredentialsError
from botocore.utils import parse_timestamp

from quorate.runtime.stores.s3_errors import BadMaxAttemptsError

CONNECT_TIMEOUT_S = 5
READ_TIMEOUT_S = 15
"""How long the server may be silent; not a limit on a whole request."""

_MAX_UNANNOUNCED_BYTES = 64 * 1024
"""A larger body waits for `100 Continue`, which costs a round trip."""

Client: TypeAlias = Any
"""The client of boto3, whose class is made at run time."""


class LazyClient:
    """Makes one client for all threads at its first use: finding credentials may need a request.

    The client makes one attempt at each request. The store repeats it: botocore would wait in
    silence, and does not repeat a download that breaks off after its headers.

    Attributes:
        max_attempts: `AWS_MAX_ATTEMPTS`, or `max_attempts` of the profile; known after `get`.
    """

    def __init__(self) -> None:
        self.max_attempts: int | None = None
        self._lock = threading.Lock()
        self._session: boto3.Session | None = None
        self._client: Client = None

    @property
    def endpoint_url(self) -> str:
        """Empty until there is a client."""
        return "" if self._client is None else str(self._client.meta.endpoint_url)

    def get(self) -> Client:
        """Returns the client, or raises an error of botocore; the next call then tries again."""
        with self._lock:
            if self._session is None:
                core = botocore.session.get_session()
                self.max_attempts = _max_attempts(core)
                self._session = _new_session(core)
            if self._client is None:
                self._client = _new_client(self._session)
            return self._client


def content_md5(data: bytes) -> str:
    """The header `Content-MD5`: the checksum that all S3 servers support."""
    return base64.b64encode(hashlib.md5(data, usedforsecurity=False).digest()).decode()


def _max_attempts(core: botocore.session.Session) -> int | None:
    text = _variable("AWS_MAX_ATTEMPTS") or core.get_scoped_config().get("max_attempts")
    if not text:
        return None
    if not text.isdecimal() or int(text) < 1:
        raise BadMaxAttemptsError
    return int(text)


def _new_session(core: botocore.session.Session) -> boto3.Session:
    # It would write notes and stack traces into a node's log; its failures are raised anyway.
    logging.getLogger("botocore").setLevel(logging.ERROR)
    core.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=_parse_date)
    key, secret = _variable("AWS_ACCESS_KEY_ID"), _variable("AWS_SECRET_ACCESS_KEY")
    if key and secret:
        core.set_credentials(key, secret, _variable("AWS_SESSION_TOKEN"))
    # Unlike the other tools of AWS, boto3 itself reads only AWS_DEFAULT_REGION.
    return boto3.Session(botocore_session=core, region_name=_variable("AWS_REGION"))


def _variable(name: str) -> str | None:
    """Reads a variable, without the trailing line break that a value from a file often has."""
    return os.environ.get(name, "").strip() or None


def _new_client(session: boto3.Session) -> Client:
    # A client that is made without credentials never looks for them again.
    if session.get_credentials() is None:
        raise NoCredentialsError
    config = Config(
        connect_timeout=CONNECT_TIMEOUT_S,
        read_timeout=READ_TIMEOUT_S,
        retries={"mode": "standard", "total_max_attempts": 1},
        # By default botocore sends a CRC after the body; some servers refuse or store it.
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
        parameter_validation=False,
    )
    client = session.client("s3", config=config)
    client.meta.events.register("before-sign.s3.DeleteObjects", _replace_crc_with_md5)
    client.meta.events.register("before-sign.s3.PutObject", _send_small_body_at_once)
    client.meta.events.register("before-call.s3.HeadBucket", _follow_no_redirect)
    return client


def _follow_no_redirect(context: dict[str, Any], **_: object) -> None:
    """Ends a recursion of botocore at a web server that redirects everything, as to https.

    After a redirect that names no region, botocore asks for the region with `HeadBucket`, and
    treats the redirect of that request in the same way.
    """
    context.setdefault("s3_redirect", {})["redirected"] = True


def _replace_crc_with_md5(request: AWSRequest, **_: object) -> None:
    """MinIO before 2025 requires an MD5 for `DeleteObjects`, and no setting selects one."""
    for name in list(request.headers):
        if name.lower().startswith(("x-amz-checksum-", "x-amz-sdk-checksum-")):
            del request.headers[name]
    request.headers["Content-MD5"] = content_md5(request.body)


def _send_small_body_at_once(request: AWSRequest, **_: object) -> None:
    if int(request.headers["Content-Length"]) <= _MAX_UNANNOUNCED_BYTES:
        del request.headers["Expect"]


def _parse_date(value: str | float) -> object:
    """Tries a fast parser first; with botocore's own, dates take most of a listing's time."""
    if isinstance(value, str) and value.endswith("Z"):
        with contextlib.suppress(ValueError):
            return datetime.fromisoformat(value)
    return parse_timestamp(value)
