"""Which requests may reach the node, and with which login.

A browser sends requests for every web site that it shows, also to the loopback address. Such a site
must not be able to use a node that has no password.
"""

import base64
from collections.abc import Collection
from http import HTTPStatus

from quorate.runtime.net.resolver import is_literal
from quorate.server.ports.node_tls import NodeTls
from quorate.server.web.messages import HttpError, HttpRequest

_PRIVATE_DOMAINS = (".localhost", ".local", ".internal")
"""No web site can have a name below these (RFC 6761, RFC 6762, and a resolution of ICANN)."""


def check_transport(request: HttpRequest, tls: NodeTls | None) -> None:
    """Requires TLS and a client certificate, if the client port requires them."""
    if tls is None:
        return
    if request.tls is None:
        if not tls.accepts_plain_text:
            raise HttpError(HTTPStatus.FORBIDDEN, "this node accepts only TLS: use https://")
    elif tls.settings.authenticates_clients and not request.tls.has_certificate:
        raise HttpError(HTTPStatus.FORBIDDEN, "this node asks for a certificate of the client")


def check_host(request: HttpRequest, own_names: Collection[str]) -> None:
    """Refuses a name that a web site may have pointed at this node (DNS rebinding).

    With TLS, the browser has compared the name with the certificate.
    """
    given = request.headers.get("host", "").lower()
    host = given[1:].partition("]")[0] if given.startswith("[") else given.partition(":")[0]
    is_private = "." not in host or host.endswith(_PRIVATE_DOMAINS) or is_literal(host)
    if request.tls is None and not is_private and host not in own_names:
        raise HttpError(
            HTTPStatus.MISDIRECTED_REQUEST,
            "without a password, this node answers only under its own names: use its IP address, "
            "or give the cluster a password",
        )


def check_same_origin(request: HttpRequest) -> None:
    """Refuses a call that another web site has made.

    A browser sends JSON to another origin only if that origin has agreed, which a node never does.
    """
    origin = request.headers.get("origin")
    if origin is not None and origin.partition("://")[2] != request.headers.get("host"):
        raise HttpError(
            HTTPStatus.FORBIDDEN,
            "only the node's own page may call this. A proxy has to pass the Host header on",
        )
    if request.headers.get("content-type", "").partition(";")[0].strip() != "application/json":
        raise HttpError(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, "send Content-Type: application/json")


def credentials_in(request: HttpRequest) -> tuple[bytes, bytes] | None:
    """Returns name and password of the request's login (RFC 7617); None if it has none."""
    header = request.headers.get("authorization")
    if header is None:
        return None
    scheme, _, encoded = header.partition(" ")
    try:
        name, colon, password = base64.b64decode(encoded.strip(), validate=True).partition(b":")
    except ValueError:
        name = colon = password = b""
    if scheme.lower() != "basic" or not colon:
        raise HttpError(HTTPStatus.UNAUTHORIZED, "log in with HTTP Basic: a name and a password")
    return name or b"default", password
