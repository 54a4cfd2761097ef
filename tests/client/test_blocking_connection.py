"""The errors of a `BlockingConnection`, whose texts the shell and the import print."""

import socket
import ssl

import pytest

from quorate.client.connection.blocking import BlockingConnection


@pytest.fixture
def ends():
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as near,
        listener.accept()[0] as far,
    ):
        yield near, far


def connection_over(connected, tls):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) if tls else None
    connection = BlockingConnection(connected, "localhost:1", context)
    connection.timeout_s = 0
    return connection


def test_silence(ends):
    with pytest.raises(TimeoutError, match=r"^timed out$"):
        connection_over(ends[0], tls=False).replies(1)


def test_silence_in_the_handshake(ends):
    with pytest.raises(TimeoutError, match=r"^The handshake operation timed out$"):
        connection_over(ends[0], tls=True).shake_hands()


def test_end_in_the_handshake(ends):
    near, far = ends
    far.shutdown(socket.SHUT_WR)
    connection = connection_over(near, tls=True)
    connection.timeout_s = None
    with pytest.raises(ConnectionError, match=r"^TLS/SSL connection has been closed"):
        connection.shake_hands()
