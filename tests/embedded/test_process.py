"""The warning about long garbage collections."""

import pytest

from quorate.embedded.process import QUIET_S, PauseWatch


@pytest.mark.parametrize(
    ("reading", "warnings"),
    [((1, 1, 1), 1), ((0.3, 0.3, 1), 0), ((1, 0.1, 1), 0), ((1, 1, 0), 0)],
    ids=["long", "short", "busy machine", "no collection"],
)
def test_only_a_long_collection_is_reported(caplog, reading, warnings):
    watch = PauseWatch(1, election_timeout_s=0.5)
    watch.note(0, 0, 0)
    watch.note(*reading)
    assert caplog.text.count("gc.set_threshold") == warnings


def test_the_warning_is_repeated_rarely(caplog):
    watch = PauseWatch(1, election_timeout_s=0.5)
    for second in range(QUIET_S + 2):
        watch.note(second, second, second)
    assert len(caplog.records) == 2
