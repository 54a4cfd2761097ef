"""The log lines for connections that were refused or aborted."""

import logging

import pytest

from quorate.server.ports.connection_log import LOG_PERIOD_S, MAX_LINES_PER_PERIOD, ConnectionLog


@pytest.fixture(autouse=True)
def _warnings_are_kept(caplog):
    caplog.set_level(logging.WARNING, "quorate")


def test_a_line_names_the_other_end(caplog):
    ConnectionLog("peer").warn(("10.0.0.1", 4711), "refused: no member", 0.0)
    assert caplog.messages == ["peer connection 10.0.0.1:4711 refused: no member"]


def test_a_repetition_is_logged_once_a_period(caplog):
    peer_log = ConnectionLog("peer")
    for port in range(1, 100):  # each connection comes from another port
        peer_log.warn(("10.0.0.1", port), "refused", 0.0)
    peer_log.warn(("10.0.0.1", 100), "refused", 0.99 * LOG_PERIOD_S)
    assert len(caplog.messages) == 1
    peer_log.warn(("10.0.0.1", 101), "refused", LOG_PERIOD_S)
    assert len(caplog.messages) == 2


def test_another_text_or_host_is_logged(caplog):
    peer_log = ConnectionLog("peer")
    peer_log.warn(("10.0.0.1", 1), "refused", 0.0)
    peer_log.warn(("10.0.0.1", 1), "broken off", 0.0)
    peer_log.warn(("10.0.0.2", 1), "refused", 0.0)
    assert len(caplog.messages) == 3


def test_lines_per_period_are_limited(caplog):
    peer_log = ConnectionLog("peer")
    for host in range(2 * MAX_LINES_PER_PERIOD):
        peer_log.warn((f"host {host}", 1), "refused", 0.0)
    assert len(caplog.messages) == MAX_LINES_PER_PERIOD
    peer_log.warn(("one more", 1), "refused", LOG_PERIOD_S)
    assert len(caplog.messages) == MAX_LINES_PER_PERIOD + 1
