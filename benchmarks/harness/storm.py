"""Many clients that connect at once. Each logs in, reads one key and stays connected.

A client whose connection fails connects again at once.
"""

import contextlib
import selectors
import socket
import ssl
import struct
import time
from collections.abc import Generator

from quorate.client.connection.access import Access
from quorate.protocol.addresses import parse_address
from quorate.wire.resp_client import encode_command

ADDRESSES = 40
LONGEST_S = 20.0
"""A storm ends after this time, even if some clients have not been served."""

Steps = Generator[tuple[int, int]]
"""A client's progress. It yields a file descriptor, and the event that it waits for."""


def join(server: str, access: Access, source: str, sockets: contextlib.ExitStack) -> Steps:
    """Connects, logs in and reads. This uses no event loop, whose cost would hide the server's."""
    link = sockets.enter_context(socket.socket())
    link.setblocking(False)
    link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    link.bind((source, 0))
    link.connect_ex(parse_address(server))
    yield link.fileno(), selectors.EVENT_WRITE
    if access.tls is not None:
        link = sockets.enter_context(access.tls.wrap_socket(link, do_handshake_on_connect=False))
        while not is_established(link):
            yield link.fileno(), selectors.EVENT_READ
    for request, expected in [*login_of(access), (encode_command(b"GET", b"none"), b"$-1\r\n")]:
        link.send(request)
        reply = None
        while reply is None:
            yield link.fileno(), selectors.EVENT_READ
            with contextlib.suppress(ssl.SSLWantReadError):  # only a session ticket has arrived
                reply = link.recv(1024)
        if reply != expected:
            raise ConnectionError(reply)


def is_established(link: ssl.SSLSocket) -> bool:
    with contextlib.suppress(ssl.SSLWantReadError):
        link.do_handshake()
        return True
    return False


def login_of(access: Access) -> list[tuple[bytes, bytes]]:
    """Returns the login, if one is needed, and its reply."""
    return [(encode_command(b"AUTH", access.password), b"+OK\r\n")] if access.password else []


def join_all(
    server: str, access: Access, clients: int, sockets: contextlib.ExitStack
) -> tuple[int, int]:
    """Returns how many clients were served, and how many attempts have failed."""
    selector = sockets.enter_context(selectors.DefaultSelector())
    served = failed = 0

    def start(number: int) -> None:
        own = sockets.enter_context(contextlib.ExitStack())
        # Without a password, Redis accepts only the first address.
        source = f"127.0.0.{1 + number % ADDRESSES if access.password else 1}"
        advance(number, own, join(server, access, source, own))

    def advance(number: int, own: contextlib.ExitStack, steps: Steps) -> None:
        nonlocal served, failed
        try:
            selector.register(*next(steps), (number, own, steps))
        except StopIteration:
            served += 1
        except OSError:
            failed += 1
            own.close()
            start(number)

    deadline_s = time.perf_counter() + LONGEST_S
    for number in range(clients):
        start(number)
    while served < clients and time.perf_counter() < deadline_s:
        for key, _ in selector.select(0.1):
            selector.unregister(key.fd)
            advance(*key.data)
    return served, failed


def join_and_leave(server: str, clients: int) -> int:
    """Returns how many clients were served."""
    with contextlib.ExitStack() as sockets:
        return join_all(server, Access(), clients, sockets)[0]
