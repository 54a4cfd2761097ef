"""Turns a failed S3 request into a one-line message with the cause and advice.

botocore's own messages are never quoted. They can contain headers with a token, a URL with a
password, or the output of a program that prints credentials.
"""

import http.client
import re
import ssl
from collections.abc import Iterator
from urllib.parse import urlsplit

import urllib3.exceptions
from botocore import exceptions
from botocore.parsers import ResponseParserError

from quorate.runtime.files.system_errors import cause_of


class UnexpectedAnswerError(Exception):
    """The server reports success, but its answer is not what S3 sends."""


class BadMaxAttemptsError(ValueError):
    """The operator's limit on attempts is not a positive number."""


FAILURES = (
    exceptions.BotoCoreError,
    exceptions.ClientError,
    ResponseParserError,
    UnexpectedAnswerError,
    # botocore does not wrap these. They come from response bodies, settings and credentials.
    urllib3.exceptions.HTTPError,
    http.client.HTTPException,
    OSError,
    ValueError,
    KeyError,
    RuntimeError,
)

_BROKEN_CONNECTION = (
    exceptions.HTTPClientError,
    exceptions.IncompleteReadError,
    urllib3.exceptions.HTTPError,
    http.client.HTTPException,
)
_TEMPORARY_STATUSES = {408, 429, 500, 502, 503, 504}
_TEMPORARY_CODES = {  # codes from `botocore.retries.standard` sent with other statuses
    "InternalError",
    "PriorRequestNotComplete",
    "RequestLimitExceeded",
    "RequestThrottled",
    "RequestTimeout",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
}

_MAX_QUOTED_CHARACTERS = 200
_TOKEN = re.compile(r"[\w+/=.%-]{40,}")

_CHECK_ENDPOINT = "Check that AWS_ENDPOINT_URL has the address and port of the S3 API"
_CHECK_NETWORK = "Check AWS_ENDPOINT_URL, the network, and that the server runs"
_SET_KEYS = "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
_REGION = "the region is wrong. Set AWS_REGION to the bucket's region"
_BAD_SESSION = "the session token is invalid or has expired. Renew or remove AWS_SESSION_TOKEN"
_FULL = "the store is full. Free some space there, or raise the bucket's quota"
_BY_CODE = {
    "NoSuchBucket": "the bucket does not exist at {server}. Create it, or correct its name",
    "InvalidBucketName": "{server} does not allow this name for a bucket. Correct it",
    "NoSuchKey": "it does not exist. Check that no program or lifecycle rule removes objects",
    "InvalidAccessKeyId": "{server} does not know the access key. Check AWS_ACCESS_KEY_ID and "
    "AWS_ENDPOINT_URL",
    "SignatureDoesNotMatch": "the secret key does not match the access key. Check "
    "AWS_SECRET_ACCESS_KEY",
    "AccessDenied": "{server} denies access. Allow these credentials {permission} there, and the "
    "use of the bucket's encryption key if it has one",
    "ExpiredToken": _BAD_SESSION,
    "InvalidToken": _BAD_SESSION,
    "InvalidTokenId": _BAD_SESSION,
    "RequestTimeTooSkewed": "the clocks of this machine and of {server} differ too much. "
    "Synchronize them, for example with NTP",
    "AuthorizationHeaderMalformed": "the region or the access key is wrong. Check AWS_REGION and "
    "AWS_ACCESS_KEY_ID",
    "IllegalLocationConstraintException": _REGION,
    "InvalidRegion": _REGION,
    "PermanentRedirect": _REGION,
    "InvalidObjectState": "it was moved to cold storage. Have the store restore it first",
    "QuotaExceeded": _FULL,
    "XMinioAdminBucketQuotaExceeded": _FULL,
    "XMinioStorageFull": _FULL,
}
_BY_TYPE = (  # a subclass comes before its base
    (
        exceptions.NoCredentialsError,
        f"there are no credentials. {_SET_KEYS}, or AWS_PROFILE, or give this machine a role",
    ),
    (exceptions.PartialCredentialsError, f"a part of the credentials is missing. {_SET_KEYS}"),
    (
        exceptions.CredentialRetrievalError,
        "the source of the credentials fails. Check it with `aws sts get-caller-identity`",
    ),
    (
        exceptions.ProfileNotFound,
        "the AWS files lack the profile. Check AWS_PROFILE, and that this user can read them",
    ),
    (
        exceptions.ConfigParseError,
        "an AWS file is malformed. Check ~/.aws, AWS_CONFIG_FILE, AWS_SHARED_CREDENTIALS_FILE",
    ),
    (
        BadMaxAttemptsError,
        "AWS_MAX_ATTEMPTS, or max_attempts in ~/.aws/config, is not a positive number. Correct it",
    ),
    (exceptions.InvalidRegionError, "the region is not a valid name. Correct AWS_REGION"),
    (exceptions.ProxyConnectionError, "the proxy fails. Check HTTPS_PROXY, HTTP_PROXY, NO_PROXY"),
    (
        (exceptions.ConnectTimeoutError, exceptions.ReadTimeoutError),
        f"{{server}} does not answer in time. {_CHECK_NETWORK}",
    ),
    (
        exceptions.EndpointConnectionError,
        f"{{server}} cannot be reached{{cause}}. {_CHECK_NETWORK}",
    ),
    (_BROKEN_CONNECTION, f"the connection to {{server}} broke off{{cause}}. {_CHECK_NETWORK}"),
    (
        (ResponseParserError, UnexpectedAnswerError),
        f"{{server}} does not answer like S3. {_CHECK_ENDPOINT}",
    ),
)


def code_of(error: exceptions.ClientError) -> str:
    """Returns the S3 error code, such as `NoSuchKey`, or the HTTP status if there was no code."""
    return str(error.response.get("Error", {}).get("Code") or "")


def is_temporary(error: Exception) -> bool:
    """Whether the server is busy or unreachable, so that a retry may succeed."""
    if isinstance(error, exceptions.ClientError):
        return _status_of(error) in _TEMPORARY_STATUSES or code_of(error) in _TEMPORARY_CODES
    if isinstance(error, exceptions.SSLError):  # also raised on a disconnect mid-handshake
        return any(isinstance(each, ssl.SSLEOFError | ConnectionError) for each in _chain(error))
    return isinstance(error, (exceptions.ConnectionError, *_BROKEN_CONNECTION))


def _status_of(error: exceptions.ClientError) -> int:
    return int(error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0))


def explained(error: Exception, *, endpoint_url: str, permission: str) -> str:
    """Returns cause and advice for one of `FAILURES`, as the end of a message.

    Args:
        endpoint_url: the server's address; empty if the settings gave none.
        permission: what the request needs, such as `s3:PutObject`.
    """
    server = urlsplit(endpoint_url).netloc.rpartition("@")[2] or "the server"
    if isinstance(error, exceptions.ClientError):
        return _refusal(error, server, permission)
    causes = list(_chain(error))
    if isinstance(error, exceptions.SSLError):
        return _tls_failure(causes, server)
    system = next((each for each in causes if isinstance(each, OSError) and each.errno), None)
    cause = "" if system is None else f" ({system.strerror or cause_of(system)})"
    for kind, text in _BY_TYPE:
        if isinstance(error, kind):
            return text.format(server=server, cause=cause)
    if isinstance(error, ValueError) and "endpoint" in str(error).lower():
        return "the endpoint is not a valid address. Write AWS_ENDPOINT_URL as https://HOST:PORT"
    return (
        f"boto3 fails with {type(error).__name__}{cause}. Check the variables that begin with AWS_ "
        "and the files that they name, as with `aws s3 ls`"
    )


def _refusal(error: exceptions.ClientError, server: str, permission: str) -> str:
    code = code_of(error)
    status = _status_of(error)
    answer = _quoted(f"{code or status}: {error.response.get('Error', {}).get('Message') or ''}")
    if error.operation_name.startswith(("AssumeRole", "GetRoleCredentials")):
        return f"the role cannot be assumed ({answer}). Check the role and its trust policy"
    if code in _BY_CODE:
        return _BY_CODE[code].format(server=server, permission=permission)
    if status >= 500 or is_temporary(error):
        return f"{server} fails or is overloaded ({answer}). Try again, or look at the server's log"
    if not code or code.isdigit():
        return f"{server} does not answer like S3 ({answer}). {_CHECK_ENDPOINT}, and http or https"
    return f"{server} refuses ({answer}). Check AWS_ENDPOINT_URL and the settings of the bucket"


def _tls_failure(causes: list[BaseException], server: str) -> str:
    for cause in causes:
        if isinstance(cause, ssl.SSLCertVerificationError):
            return (
                f"the certificate of {server} is not trusted ({_quoted(cause.verify_message)}). "
                "Set AWS_CA_BUNDLE to the file of its CA, and use a host name that the certificate "
                "covers"
            )
    return (
        f"TLS with {server} fails. Check that AWS_CA_BUNDLE, if it is set, names a readable file "
        "of certificates. For a server without TLS, begin AWS_ENDPOINT_URL with http://"
    )


def _chain(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__context__


def _quoted(text: str) -> str:
    """Shortens a server's message to one line, and removes any token that it echoes."""
    line = " ".join("".join(each if each.isprintable() else " " for each in text).split())
    return _TOKEN.sub("...", line)[:_MAX_QUOTED_CHARACTERS].rstrip(".: ")
