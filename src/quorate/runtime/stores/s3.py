"""An `ObjectStore` in a bucket on Amazon S3 or a compatible server.

Each request runs in the caller's thread. boto3's transfer manager is not used, because its threads
would keep a stopping process alive.

boto3 is configured with short timeouts, and for servers that support only the older parts of the S3
API. The endpoint, region and credentials come from the standard AWS environment variables and
files. With a custom endpoint, botocore uses path-style addressing unless the configuration file
says otherwise.
"""

import base64
import contextlib
import hashlib
import logging
import os
import secrets
import threading
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from functools import partial
from typing import Any, NamedTuple

import boto3
import botocore.session
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.exceptions import ClientError, NoCredentialsError
from botocore.utils import parse_timestamp

from quorate.archive.object_store import ArchiveError, NoSuchObjectError, StoredObject
from quorate.runtime.stores.objects import is_directory, is_name, pieces_of
from quorate.runtime.stores.retries import Patience, RequestRetries, WaitReporter
from quorate.runtime.stores.s3_errors import (
    FAILURES,
    BadMaxAttemptsError,
    UnexpectedAnswerError,
    code_of,
    explained,
    is_temporary,
)
from quorate.storage.disk import Readable

PART_BYTES = 8 * 1024 * 1024
"""The part size of multipart uploads, sent one part at a time. It grows for objects over 8 GB."""
UPLOAD_TIMEOUT_S = 60.0
"""Even a node retries a part for this long, because giving up discards all earlier parts."""

_RANGE_BYTES = 8 * 1024 * 1024
"""How much of an object is fetched and buffered at a time."""
_MAX_PARTS = 1000  # a limit of Scaleway; AWS allows 10,000
_UPLOAD_MARK = "quorate-upload"
"""The metadata that tells an upload from an older object of the same name and size."""
_MAX_REMOVED_AT_ONCE = 1000  # a limit of S3
_FIRST_RANGE_BYTES = 256 * 1024
"""How much `open` fetches along with the size. It is small, as many callers need only a header."""
_PERMISSIONS = {
    "list": "s3:ListBucket",
    "read": "s3:GetObject and s3:ListBucket",  # without the second, a missing object is denied
    "write": "s3:PutObject",
    "remove": "s3:DeleteObject",
}

CONNECT_TIMEOUT_S = 5
READ_TIMEOUT_S = 15
"""How long the server may be silent; not a limit on a whole request."""

_MAX_UNANNOUNCED_BYTES = 64 * 1024
"""A larger body waits for `100 Continue`, which costs a round trip."""

type Client = Any
"""A boto3 client, whose class is generated at run time."""

log = logging.getLogger("quorate")


class _ObjectBytes(NamedTuple):
    """Bytes of an object, with its version and, for a range, the header `Content-Range`."""

    data: bytes
    etag: str
    content_range: str | None


class S3Store:
    """An `ObjectStore` below a prefix, which is empty or ends with a slash."""

    def __init__(self, bucket: str, prefix: str, patience: Patience) -> None:
        self._bucket = bucket
        self._prefix = prefix
        self._client = _LazyClient()
        self._patience = patience
        self._waits = WaitReporter(patience.report)
        self._has_answered = False
        self._has_reported_versions = False

    def location(self, name: str) -> str:
        return f"s3://{self._bucket}/{self._prefix}{name}".removesuffix("/")

    def directories(self) -> list[str]:
        names = {
            each["Prefix"].removeprefix(self._prefix).removesuffix("/")
            for page in self._pages("", Delimiter="/")
            for each in page.get("CommonPrefixes", ())
        }
        return sorted(
            name for name in names if is_name(name) and next(self.objects(f"{name}/"), None)
        )

    def objects(self, directory: str, *, after: str = "") -> Iterator[StoredObject]:
        assert is_directory(directory), directory
        # Some servers reject a `StartAfter` outside the prefix.
        is_inside = after > directory and after.startswith(directory)
        if after > directory and not is_inside:
            return
        start = {"StartAfter": self._prefix + after} if is_inside else {}
        previous = ""
        for page in self._pages(directory, **start):
            for each in page.get("Contents", ()):
                name = each["Key"].removeprefix(self._prefix)
                if name <= after or not is_name(name):  # such as a console's directory marker
                    continue
                if name <= previous:
                    raise ArchiveError(
                        f"cannot list {self.location(directory)}: the server does not sort by "
                        "name, as S3 does. Choose another store"
                    )
                previous = name
                yield StoredObject(name, each["Size"])

    def put(self, name: str, content: Readable) -> None:
        part_bytes = max(PART_BYTES, -(-content.size // _MAX_PARTS))
        parts = pieces_of(content, part_bytes, location=self.location(name))
        if content.size > part_bytes:
            self._put_in_parts(name, parts)
            return
        request = self._key(name) | _body(next(parts, b""))
        self._request("write", name, lambda client: _required(client.put_object(**request), "ETag"))

    def read(self, name: str) -> bytes | None:
        return self._request("read", name, partial(_read_whole, self._key(name)))

    @contextlib.contextmanager
    def open(self, name: str) -> Iterator[Readable]:
        size, first = self._request("read", name, partial(_read_beginning, self._key(name)))
        yield _BufferedObject(size, first.data, partial(self._read_range, name, first.etag))

    def remove(self, names: Sequence[str]) -> None:
        for start in range(0, len(names), _MAX_REMOVED_AT_ONCE):
            self._remove_at_once(names[start : start + _MAX_REMOVED_AT_ONCE])

    def _remove_at_once(self, names: Sequence[str]) -> None:
        keys = {"Objects": [{"Key": self._key(name)["Key"]} for name in names]}
        answer = self._request(
            "remove",
            names[0],
            lambda client: client.delete_objects(Bucket=self._bucket, Delete=keys),
        )
        for failure in answer.get("Errors", ()):  # the request as a whole succeeds anyway
            if failure.get("Code") != "NoSuchKey":
                name = failure.get("Key", "").removeprefix(self._prefix)
                error = ClientError({"Error": failure}, "DeleteObjects")
                raise self._archive_error("remove", name, error)
        # Old versions are kept, because they protect the owner from a node that removes too much.
        is_versioned = any(each.get("DeleteMarker") for each in answer.get("Deleted", ()))
        if is_versioned and not self._has_reported_versions:
            self._has_reported_versions = True
            log.warning(
                "the bucket %s keeps versions, so removing old objects frees no space there unless "
                "a lifecycle rule expires noncurrent versions and delete markers",
                self._bucket,
            )

    def _key(self, name: str) -> dict[str, str]:
        assert is_name(name), name
        return {"Bucket": self._bucket, "Key": self._prefix + name}

    def _pages(self, directory: str, **options: str) -> Iterator[dict[str, Any]]:
        request = {"Bucket": self._bucket, "Prefix": self._prefix + directory, **options}
        while True:
            page = self._request("list", directory, partial(_list_page, request))
            yield page
            if not page["IsTruncated"]:
                return
            request["ContinuationToken"] = page["NextContinuationToken"]

    def _put_in_parts(self, name: str, parts: Iterator[bytes]) -> None:
        key, mark = self._key(name), secrets.token_hex(16)
        request = {**key, "Metadata": {_UPLOAD_MARK: mark}}
        upload_id = self._request(
            "write",
            name,
            lambda client: _required(client.create_multipart_upload(**request), "UploadId"),
        )
        upload = {**key, "UploadId": upload_id}
        send = partial(self._request, "write", name, least_timeout_s=UPLOAD_TIMEOUT_S)
        try:
            sent = [
                send(partial(_upload_part, upload, number, part))
                for number, part in enumerate(parts, 1)
            ]
            send(partial(_complete_upload, upload, sent, mark))
        except BaseException:
            with contextlib.suppress(*FAILURES):  # then the bucket's lifecycle rule removes them
                self._client.get().abort_multipart_upload(**upload)
            raise

    def _read_range(self, name: str, etag: str, start: int, end: int) -> bytes:
        data = self._request(
            "read", name, partial(_read_version, self._key(name), etag, start, end)
        )
        if data is None:
            raise ArchiveError(
                f"cannot read {self.location(name)}: it was replaced while it was read. Try again"
            )
        return data

    def _request[ResultT](
        self,
        action: str,
        name: str,
        attempt: Callable[[Client], ResultT],
        *,
        least_timeout_s: float = 0.0,
    ) -> ResultT:
        """Sends a request, and retries while the server is busy or unreachable."""
        retries, patience = RequestRetries(self._waits), self._patience
        while True:
            try:
                result = attempt(self._client.get())
            except FAILURES as error:
                self._has_answered |= isinstance(error, ClientError)
                failure = self._archive_error(action, name, error)
                timeout_s = patience.timeout_s if self._has_answered else patience.first_contact_s
                if not is_temporary(error) or not retries.pause(
                    str(failure),
                    timeout_s=max(timeout_s, least_timeout_s),
                    max_attempts=self._client.max_attempts,
                ):
                    # Drop the cause: its message may contain a secret, and would appear in a stack
                    # trace.
                    raise failure from None
            else:
                self._has_answered = True
                return result

    def _archive_error(self, action: str, name: str, error: Exception) -> ArchiveError:
        reason = explained(
            error, endpoint_url=self._client.endpoint_url, permission=_PERMISSIONS[action]
        )
        is_missing = isinstance(error, ClientError) and code_of(error) == "NoSuchKey"
        kind = NoSuchObjectError if is_missing else ArchiveError
        return kind(f"cannot {action} {self.location(name)}: {reason}")


def _body(data: bytes) -> dict[str, object]:
    return {"Body": data, "ContentLength": len(data), "ContentMD5": content_md5(data)}


def _range(start: int, end: int) -> str:
    return f"bytes={start}-{end - 1}"


def _required(answer: dict[str, Any], field: str) -> Any:  # noqa: ANN401 - boto3 has no types
    if field not in answer:
        raise UnexpectedAnswerError
    return answer[field]


def _list_page(request: dict[str, str], client: Client) -> dict[str, Any]:
    page: dict[str, Any] = client.list_objects_v2(**request)
    # botocore reads the page of any web server as a listing without objects.
    if _required(page, "IsTruncated"):
        token = _required(page, "NextContinuationToken")
        if not token or token == request.get("ContinuationToken"):
            raise UnexpectedAnswerError
    return page


def _upload_part(
    upload: dict[str, str], number: int, part: bytes, client: Client
) -> dict[str, object]:
    answer = client.upload_part(**upload, PartNumber=number, **_body(part))
    return {"PartNumber": number, "ETag": _required(answer, "ETag")}


def _complete_upload(
    upload: dict[str, str], parts: Sequence[object], mark: str, client: Client
) -> None:
    """Also succeeds if an earlier attempt has, after which MinIO no longer knows the upload."""
    try:
        answer = client.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    except ClientError as error:
        if code_of(error) != "NoSuchUpload" or _mark_of(upload, client) != mark:
            raise
    else:
        _required(answer, "ETag")


def _mark_of(upload: dict[str, str], client: Client) -> str | None:
    try:
        answer = client.head_object(Bucket=upload["Bucket"], Key=upload["Key"])
    except ClientError as error:
        if is_temporary(error):
            raise
        return None
    return {name.lower(): text for name, text in answer["Metadata"].items()}.get(_UPLOAD_MARK)


def _read_whole(key: dict[str, str], client: Client) -> bytes | None:
    try:
        return _download(client, **key).data
    except ClientError as error:
        if code_of(error) == "NoSuchKey":
            return None
        raise


def _read_beginning(key: dict[str, str], client: Client) -> tuple[int, _ObjectBytes]:
    """Returns the size of an object, and its first bytes."""
    try:
        first = _download(client, **key, Range=_range(0, _FIRST_RANGE_BYTES))
    except ClientError as error:
        if code_of(error) == "InvalidRange":  # an empty object has no first byte
            return 0, _ObjectBytes(b"", "", None)
        raise
    if first.content_range is None:
        return len(first.data), first
    return int(first.content_range.rpartition("/")[2]), first


def _read_version(
    key: dict[str, str], etag: str, start: int, end: int, client: Client
) -> bytes | None:
    """Reads a range of the version `etag`; None if the object was replaced."""
    try:
        part = _download(client, **key, Range=_range(start, end), IfMatch=etag)
    except ClientError as error:
        if code_of(error) in {"PreconditionFailed", "InvalidRange"}:
            return None
        raise
    if part.etag != etag:  # the server ignores the condition
        return None
    if part.content_range is None or len(part.data) != end - start:
        raise UnexpectedAnswerError
    return part.data


def _download(client: Client, **request: str) -> _ObjectBytes:
    answer = client.get_object(**request)
    with contextlib.closing(answer["Body"]) as body:
        etag = _required(answer, "ETag")
        return _ObjectBytes(body.read(), etag, answer.get("ContentRange"))


class _BufferedObject:
    """A `Readable` for one thread. It reads ahead, because each request is slow.

    Args:
        beginning: its first bytes, as many as are known.
        fetch: returns exactly the bytes from its first argument up to its second.
    """

    def __init__(self, size: int, beginning: bytes, fetch: Callable[[int, int], bytes]) -> None:
        self.size = size
        self._fetch = fetch
        self._start = 0
        self._buffer = beginning

    def read_at(self, offset: int, length: int) -> bytes:
        pieces = []
        end = min(offset + length, self.size)
        while offset < end:
            if not self._start <= offset < self._start + len(self._buffer):
                self._buffer = b""  # freed before the next one is read
                self._buffer = self._fetch(offset, min(offset + _RANGE_BYTES, self.size))
                self._start = offset
            piece = self._buffer[offset - self._start : end - self._start]
            pieces.append(piece)
            offset += len(piece)
        return b"".join(pieces)


# --------------------------------------------------------------------- the setup of boto3


class _LazyClient:
    """Creates one shared client on first use, because finding credentials may need a request.

    The client's own retries are disabled, and the store retries instead. botocore would wait
    silently, and does not retry a download that fails after the headers.
    """

    def __init__(self) -> None:
        self.max_attempts: int | None = None
        """`AWS_MAX_ATTEMPTS`, or `max_attempts` of the profile; known after `get`."""
        self._lock = threading.Lock()
        self._session: boto3.Session | None = None
        self._client: Client = None

    @property
    def endpoint_url(self) -> str:
        """The server's URL; empty until the client is created."""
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
    # botocore would clutter the node's log with messages and stack traces. Its failures are raised
    # anyway.
    logging.getLogger("botocore").setLevel(logging.ERROR)
    core.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=_parse_date)
    key, secret = _variable("AWS_ACCESS_KEY_ID"), _variable("AWS_SECRET_ACCESS_KEY")
    if key and secret:
        core.set_credentials(key, secret, _variable("AWS_SESSION_TOKEN"))
    # Unlike other AWS tools, boto3 reads only AWS_DEFAULT_REGION.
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
    """Stops botocore from recursing when a web server redirects every request, such as to HTTPS.

    After a redirect that names no region, botocore asks for the region with `HeadBucket`, and
    handles that request's redirect in the same way.
    """
    context.setdefault("s3_redirect", {})["redirected"] = True


def _replace_crc_with_md5(request: AWSRequest, **_: object) -> None:
    """Sends the MD5 that MinIO before 2025 needs for `DeleteObjects`. No setting selects it."""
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
