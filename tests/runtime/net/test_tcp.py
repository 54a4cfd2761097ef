"""Idle connections are probed, because the machine at the other end may have failed."""

import socket
import sys

import pytest

from quorate.runtime.net.tcp import (
    KEEPALIVE_IDLE_S,
    KEEPALIVE_INTERVAL_S,
    KEEPALIVE_PROBES,
    keep_alive,
    round_trip_us,
)


@pytest.mark.skipif(sys.platform != "linux", reason="names of Linux, the platform of production")
def test_accepted_connections_are_probed():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        keep_alive(listening)
        with socket.create_connection(listening.getsockname()):
            accepted, _ = listening.accept()
            with accepted:
                assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == 1
                for option, value in (
                    (socket.TCP_KEEPIDLE, KEEPALIVE_IDLE_S),
                    (socket.TCP_KEEPINTVL, KEEPALIVE_INTERVAL_S),
                    (socket.TCP_KEEPCNT, KEEPALIVE_PROBES),
                    (socket.TCP_USER_TIMEOUT, 300_000),
                ):
                    assert accepted.getsockopt(socket.IPPROTO_TCP, option) == value


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports round trips")
def test_round_trip_is_known_before_the_server_accepts():
    with (
        socket.create_server(("127.0.0.1", 0)) as listening,
        socket.create_connection(listening.getsockname()) as connection,
    ):
        assert round_trip_us(connection) > 0


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_UNIX])
def test_unknown_round_trip_is_zero(family):
    with socket.socket(family) as unconnected:
        assert round_trip_us(unconnected) == 0
