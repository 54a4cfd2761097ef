"""A proxy is upgraded with its application, so it may be older or newer than the nodes."""

import pytest
from tests.proxy.test_failover import check_failover

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.mark.parametrize("older", ["proxy", "nodes"])
def test_each_write_is_executed_once_through_a_failover(tmp_path, previous, older):
    check_failover(tmp_path, **{older: previous})
