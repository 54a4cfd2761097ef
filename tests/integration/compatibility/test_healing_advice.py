"""`quorate member heal` with a node of a release that lacks it."""

import pytest

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_an_empty_directory_is_not_advised_for_the_only_copy(cluster):
    """The advice came before the check that the other nodes have the data."""
    cluster.found(1)
    error = cluster.member_fails("heal", 1, "--force", "--timeout=2")
    assert "is the only voter" in error
