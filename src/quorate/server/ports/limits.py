"""How many connections a port may hold, given this process's limit on open files."""

import resource

MAX_TLS_HANDSHAKES = 1024
"""Connections to one port that have not finished their TLS handshake."""
MAX_HTTP_CONNECTIONS = 64
"""Open connections to the HTTP port. The same number again may be in their TLS handshake."""


def handshake_limit() -> int:
    """Returns how many TLS handshakes may be pending on a port: an eighth of the files at most."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return (
        MAX_TLS_HANDSHAKES if soft == resource.RLIM_INFINITY else min(MAX_TLS_HANDSHAKES, soft // 8)
    )


def http_connection_limit() -> int:
    """Returns how many connections the HTTP port may have: a sixteenth of the files at most."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    is_unlimited = hard == resource.RLIM_INFINITY
    return MAX_HTTP_CONNECTIONS if is_unlimited else min(MAX_HTTP_CONNECTIONS, hard // 16)
