"""A proxy is upgraded with its application, so it may be older or newer than the nodes."""

import pytest
from tests.integration.compatibility.released import LEVEL_8, LEVEL_9, LEVEL_10, PREVIOUS
from tests.proxy.test_failover import check_failover
from tests.support.steady import steady

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.mark.parametrize("commit", [LEVEL_8, LEVEL_9, LEVEL_10, PREVIOUS])
@pytest.mark.parametrize("older", ["proxy", "nodes"])
def test_each_write_is_executed_once_through_a_failover(tmp_path, python_of, commit, older):
    check_failover(tmp_path, **{older: steady(python=python_of(commit))})
