import time

from quorate.runtime.clock import monotonic_us


def test_clock_that_a_program_replaces_is_used(monkeypatch):
    """Else a client first imported under freezegun would keep the frozen clock."""
    monkeypatch.setattr(time, "monotonic_ns", lambda: 7_000)
    assert monotonic_us() == 7
