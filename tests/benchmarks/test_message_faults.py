import pytest
from benchmarks.harness.messages.numbered import Harm, count_harm


@pytest.mark.parametrize(
    ("lines", "harm"),
    [
        ("subscribed 0 1 3 4", Harm(0, 0, 0, 0)),
        ("subscribed 0 1 3 4 2", Harm(0, 0, 0, 0)),
        ("subscribed 0 disconnected subscribed 4", Harm(2, 0, 0, 1)),
        ("subscribed 0 1 2 1 2 3 4", Harm(0, 2, 0, 0)),
        ("subscribed 0 4 1 3", Harm(0, 0, 2, 0)),
    ],
)
def test_only_acknowledged_messages_are_lost_or_reordered(lines, harm):
    assert count_harm(["0", "1", "3", "4"], lines.split()) == harm
