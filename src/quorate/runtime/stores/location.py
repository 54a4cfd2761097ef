"""Parses an archive location given by an operator, and returns the matching object store.

Error messages never quote an invalid URL, because it may contain a password.
"""

import re
from pathlib import Path
from urllib.parse import unquote

from quorate.archive.object_store import ObjectStore
from quorate.runtime.files.system_errors import directory_name_problem
from quorate.runtime.stores.directory import DirectoryStore
from quorate.runtime.stores.retries import NO_PATIENCE, Patience

_S3_FORM = "s3://BUCKET/PREFIX"
_ENDPOINT = "for a server other than AWS, set AWS_ENDPOINT_URL"

_ADDRESS = re.compile(r"([a-z][a-z0-9+.-]*):(//.*)", re.IGNORECASE | re.DOTALL)
_MISTYPED_S3 = re.compile(r"s3(:|;?//)|arn:aws[\w-]*:s3:", re.IGNORECASE)
_OTHER_MACHINE = re.compile(r"[^/:]+:/")
_BUCKET = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{1,253}[A-Za-z0-9]")
"""More lenient than AWS's rule for new buckets, since old buckets and other servers allow more."""


def open_store(location: str, patience: Patience = NO_PATIENCE) -> ObjectStore:
    """Returns the store for a directory, a `file://` URL or `s3://BUCKET/PREFIX`.

    This sends no request and creates no directory. `patience` sets how long requests to a busy
    bucket are retried.

    Raises:
        ValueError: the location is invalid, or needs a package that is not installed. The message
            says what to do.
    """
    bare = location.strip("\"' \t\r\n")
    if bare != location and _ADDRESS.fullmatch(bare):
        raise ValueError("the address has quotes or spaces around it: remove them")
    if location.lower().startswith("file:/"):
        return _open_directory(_path_of_file_address(location))
    if address := _ADDRESS.fullmatch(location):
        return _open_address(address[1].lower(), address[2].removeprefix("//"), patience)
    if _MISTYPED_S3.match(bare):
        raise ValueError(f"an S3 bucket is written as {_S3_FORM}, with a colon and two slashes")
    if _OTHER_MACHINE.match(bare):
        raise ValueError(
            "this looks like a directory on another machine: mount it, and give the path here. For "
            "a local directory with a colon in its name, write ./ before it"
        )
    return _open_directory(location)


def _path_of_file_address(location: str) -> str:
    """Extracts the path from `file:///path`, `file://localhost/path` or `file:/path` (RFC 8089)."""
    found = re.fullmatch(r"file:(?://(?:localhost)?(?=/)|(?!//))(/.*)", location, re.IGNORECASE)
    if found is None:
        raise ValueError(
            "a file:// address has three slashes and a full path, as in file:///mnt/archive. "
            "A plain path also works"
        )
    return unquote(found[1], errors="surrogateescape")


def _open_directory(name: str) -> ObjectStore:
    if problem := directory_name_problem(name):
        raise ValueError(problem)
    if "\0" in name:
        raise ValueError(f"the directory name {name!r} has a zero byte in it: remove it")
    return DirectoryStore(Path(name))


def _open_address(scheme: str, rest: str, patience: Patience) -> ObjectStore:
    if scheme in {"http", "https"}:
        raise ValueError(f"an archive is not given by a web address: write {_S3_FORM}; {_ENDPOINT}")
    if scheme != "s3":
        raise ValueError(
            f"{scheme}:// is not supported: give a directory, which may be mounted, or {_S3_FORM} "
            f"if the store is S3-compatible; {_ENDPOINT}"
        )
    bucket, _, path = rest.partition("/")
    parts = [part for part in path.split("/") if part]
    if problem := _bucket_problem(bucket, path) or _prefix_problem(parts):
        raise ValueError(problem)
    try:
        # Imported late, because boto3 is optional and takes a third of a second to import.
        from quorate.runtime.stores.s3 import S3Store  # noqa: PLC0415
    except ModuleNotFoundError as error:
        raise ValueError(
            f"s3:// needs the package boto3 ({error}): install Quorate with the extra s3, as with "
            "`pip install '.[s3]'` in its checkout, or add boto3 with the pip of its environment"
        ) from error
    return S3Store(bucket, "".join(f"{part}/" for part in parts), patience)


def _bucket_problem(bucket: str, path: str) -> str:
    if not bucket:
        return f"the name of the bucket is missing: write {_S3_FORM}"
    if "@" in bucket or (":" in bucket and "@" in path):  # a secret key may contain a slash
        return (
            f"keys do not belong in the address: write {_S3_FORM}, and set AWS_ACCESS_KEY_ID and "
            "AWS_SECRET_ACCESS_KEY"
        )
    if "?" in bucket or "?" in path:
        return (
            f"the address takes no options: write {_S3_FORM}, and set variables such as "
            "AWS_REGION and AWS_ENDPOINT_URL"
        )
    if ":" in bucket or bucket.endswith(".amazonaws.com"):
        return f"the address names a bucket, not a server: write {_S3_FORM}; {_ENDPOINT}"
    if not _BUCKET.fullmatch(bucket):
        return (
            f"{bucket!r} is not the name of a bucket, which has three or more letters, digits, "
            f"dots and hyphens: write {_S3_FORM}"
        )
    if bucket.endswith("--x-s3"):
        return "a directory bucket lists its objects in no order: choose a general purpose bucket"
    return ""


def _prefix_problem(parts: list[str]) -> str:
    for part in parts:
        if part in {".", ".."} or not part.isprintable():
            return f"{part!r} cannot be a part of the prefix in {_S3_FORM}: remove it"
    return ""
