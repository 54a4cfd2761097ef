"""Requests and responses of HTTP, as the routes see them."""

from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from http import HTTPStatus

import msgspec

from quorate.runtime.tls.session import TlsSession

Headers = tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """A complete request.

    Attributes:
        method: the HTTP method, such as `GET`.
        path: the target without its query string.
        headers: the values by lower-case name.
        body: empty if there is none.
        addresses: the client's address and the local one, each `HOST:PORT`.
        tls: the session of the connection; None for plain text.
    """

    method: str
    path: str
    headers: Mapping[str, str]
    body: bytes
    addresses: tuple[str, str]
    tls: TlsSession | None


@dataclass(frozen=True, slots=True)
class Download:
    """A body that is too large to be held in memory; its pieces add up to `size` bytes."""

    size: int
    pieces: AsyncIterator[bytes]


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """A response. The connection adds the headers that all responses have."""

    body: bytes | Download
    content_type: str
    status: int = HTTPStatus.OK
    headers: Headers = ()


class HttpError(Exception):
    """A request fails; the text says why and what to do."""

    def __init__(self, status: int, text: str, headers: Headers = ()) -> None:
        super().__init__(text)
        self.status = status
        self.headers = headers


def text_response(line: str, status: int = HTTPStatus.OK, headers: Headers = ()) -> HttpResponse:
    body = f"{line}\n".encode(errors="replace")
    return HttpResponse(body, "text/plain; charset=utf-8", status, headers)


def json_response(value: object) -> HttpResponse:
    """Encodes a value; `bytes` become Base64."""
    return HttpResponse(msgspec.json.encode(value), "application/json")
