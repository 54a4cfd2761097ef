"""An `ObjectStore` in a bucket of S3 or of a compatible server.

Each request runs in the caller's thread. The transfer manager of boto3 is not used, because its
threads would keep a stopping process alive.
"""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

import urllib3.exceptions
from botocore.exceptions import (
    ClientError,
    HTTPClientError,
    IncompleteReadError,
)

from quorate.archive.object_store import ArchiveError, StoredObject
from quorate.runtime.stores.content import pieces_of
from quorate.runtime.stores.names import is_folder, is_name
from quorate.runtime.stores.s3_client import MAX_ATTEMPTS, Client, LazyClient, content_md5
from quorate.runtime.stores.s3_errors import FAILURES, UnexpectedAnswerError, code_of, explained
from quorate.storage.disk import Readable

PART_BYTES = 8 * 1024 * 1024
"""A larger object is sent in parts of this size, one at a time; beyond 78 GiB they are larger."""

_RANGE_BYTES = 8 * 1024 * 1024
"""How much of an object is fetched at once, and kept."""
_MAX_PARTS = 10_000  # a limit of S3
_MAX_REMOVED_AT_ONCE = 1000  # a limit of S3
_FIRST_RANGE_BYTES = 256 * 1024
"""What `open` fetches together with the size: little, because many callers want only a header."""
_PERMISSIONS = {
    "list": "s3:ListBucket",
    "read": "s3:GetObject and s3:ListBucket",  # without the second, a missing object is denied
    "write": "s3:PutObject",
    "remove": "s3:DeleteObject",
}


class _ObjectBytes(NamedTuple):
    """Bytes of an object, with its version and, for a range, the header `Content-Range`."""

    data: bytes
    etag: str
    content_range: str | None


class S3Store:
    """An `ObjectStore` below a prefix, which is empty or ends with a slash."""

    def __init__(self, bucket: str, prefix: str) -> None:
        self._bucket = bucket
        self._prefix = prefix
        self._client = LazyClient()

    def location(self, name: str) -> str:
        return f"s3://{self._bucket}/{self._prefix}{name}".removesuffix("/")

    def folders(self) -> list[str]:
        names = {
            each["Prefix"].removeprefix(self._prefix).removesuffix("/")
            for page in self._pages("", Delimiter="/")
            for each in page.get("CommonPrefixes", ())
        }
        return sorted(
            name for name in names if is_name(name) and next(self.objects(f"{name}/"), None)
        )

    def objects(self, folder: str, *, after: str = "") -> Iterator[StoredObject]:
        assert is_folder(folder), folder
        # Some servers refuse a start that lies outside the prefix.
        is_inside = after > folder and after.startswith(folder)
        if after > folder and not is_inside:
            return
        start = {"StartAfter": self._prefix + after} if is_inside else {}
        previous = ""
        for page in self._pages(folder, **start):
            for each in page.get("Contents", ()):
                name = each["Key"].removeprefix(self._prefix)
                if name <= after or not is_name(name):  # such as a console's marker of a folder
                    continue
                if name <= previous:
                    raise ArchiveError(
                        f"cannot list {self.location(folder)}: the server does not sort by name, "
                        "as S3 does. Choose another store"
                    )
                previous = name
                yield StoredObject(name, each["Size"])

    def put(self, name: str, content: Readable) -> None:
        part_bytes = max(PART_BYTES, -(-content.size // _MAX_PARTS))
        parts = pieces_of(content, part_bytes, location=self.location(name))
        if content.size > part_bytes:
            self._put_in_parts(name, parts)
            return
        body = _body(next(parts, b""))
        with self._request("write", name) as client:
            _required(client.put_object(**self._key(name), **body), "ETag")

    def read(self, name: str) -> bytes | None:
        with self._request("read", name) as client:
            try:
                return _download(client, **self._key(name)).data
            except ClientError as error:
                if code_of(error) == "NoSuchKey":
                    return None
                raise

    @contextlib.contextmanager
    def open(self, name: str) -> Iterator[Readable]:
        with self._request("read", name) as client:
            try:
                first = _download(client, **self._key(name), Range=_range(0, _FIRST_RANGE_BYTES))
            except ClientError as error:
                if code_of(error) != "InvalidRange":  # an empty object has no first byte
                    raise
                first = _ObjectBytes(b"", "", None)
            size = len(first.data)
            if first.content_range is not None:
                size = int(first.content_range.rpartition("/")[2])
        yield _BufferedObject(size, first.data, partial(self._read_range, name, first.etag))

    def remove(self, names: Sequence[str]) -> None:
        for start in range(0, len(names), _MAX_REMOVED_AT_ONCE):
            batch = names[start : start + _MAX_REMOVED_AT_ONCE]
            keys = [{"Key": self._key(name)["Key"]} for name in batch]
            with self._request("remove", batch[0]) as client:
                answer = client.delete_objects(
                    Bucket=self._bucket, Delete={"Objects": keys, "Quiet": True}
                )
            for failure in answer.get("Errors", ()):  # the request as a whole succeeds anyway
                if failure.get("Code") != "NoSuchKey":
                    name = failure.get("Key", "").removeprefix(self._prefix)
                    error = ClientError({"Error": failure}, "DeleteObjects")
                    raise self._archive_error("remove", name, error)

    def _key(self, name: str) -> dict[str, str]:
        assert is_name(name), name
        return {"Bucket": self._bucket, "Key": self._prefix + name}

    def _pages(self, folder: str, **options: str) -> Iterator[dict[str, Any]]:
        while True:
            with self._request("list", folder) as client:
                page = client.list_objects_v2(
                    Bucket=self._bucket, Prefix=self._prefix + folder, **options
                )
                # botocore reads the page of any web server as a listing without objects.
                token = None
                if _required(page, "IsTruncated"):
                    token = _required(page, "NextContinuationToken")
                    if not token or token == options.get("ContinuationToken"):
                        raise UnexpectedAnswerError
            yield page
            if token is None:
                return
            options["ContinuationToken"] = token

    def _put_in_parts(self, name: str, parts: Iterator[bytes]) -> None:
        with self._request("write", name) as client:
            created = client.create_multipart_upload(**self._key(name))
            upload = {**self._key(name), "UploadId": _required(created, "UploadId")}
        try:
            sent = []
            for number, part in enumerate(parts, 1):
                with self._request("write", name) as client:
                    answer = client.upload_part(**upload, PartNumber=number, **_body(part))
                    sent.append({"PartNumber": number, "ETag": _required(answer, "ETag")})
            with self._request("write", name) as client:
                answer = client.complete_multipart_upload(**upload, MultipartUpload={"Parts": sent})
                _required(answer, "ETag")
        except BaseException:
            with contextlib.suppress(*FAILURES):  # then the bucket's lifecycle rule removes them
                client.abort_multipart_upload(**upload)
            raise

    def _read_range(self, name: str, etag: str, start: int, end: int) -> bytes:
        """Reads from the version `etag` only."""
        replaced = ArchiveError(
            f"cannot read {self.location(name)}: it was replaced while it was read. Try again"
        )
        with self._request("read", name) as client:
            try:
                part = _download(client, **self._key(name), Range=_range(start, end), IfMatch=etag)
            except ClientError as error:
                if code_of(error) in {"PreconditionFailed", "InvalidRange"}:
                    raise replaced from None
                raise
            if part.etag != etag:  # the server ignores the condition
                raise replaced
            if part.content_range is None or len(part.data) != end - start:
                raise UnexpectedAnswerError
            return part.data

    @contextlib.contextmanager
    def _request(self, action: str, name: str) -> Iterator[Client]:
        try:
            yield self._client.get()
        except FAILURES as error:
            # Without its cause, whose text a stack trace would show, and which may hold a secret.
            raise self._archive_error(action, name, error) from None

    def _archive_error(self, action: str, name: str, error: Exception) -> ArchiveError:
        reason = explained(
            error, endpoint_url=self._client.endpoint_url, permission=_PERMISSIONS[action]
        )
        return ArchiveError(f"cannot {action} {self.location(name)}: {reason}")


def _body(data: bytes) -> dict[str, object]:
    return {"Body": data, "ContentLength": len(data), "ContentMD5": content_md5(data)}


def _range(start: int, end: int) -> str:
    return f"bytes={start}-{end - 1}"


def _required(answer: dict[str, Any], field: str) -> Any:  # noqa: ANN401 - boto3 has no types
    if field not in answer:
        raise UnexpectedAnswerError
    return answer[field]


def _download(client: Client, **request: str) -> _ObjectBytes:
    """Repeats a request whose body breaks off; botocore repeats one only up to its headers."""
    attempts = 0
    while True:
        attempts += 1
        answer = client.get_object(**request)
        with contextlib.closing(answer["Body"]) as body:
            etag = _required(answer, "ETag")
            try:
                return _ObjectBytes(body.read(), etag, answer.get("ContentRange"))
            except (HTTPClientError, IncompleteReadError, urllib3.exceptions.HTTPError):
                if attempts == MAX_ATTEMPTS:
                    raise


class _BufferedObject:
    """A `Readable` for one thread. It reads ahead, because each request is slow.

    Args:
        size: the size of the object.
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
