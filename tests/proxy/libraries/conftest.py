import pytest
from tests.proxy.libraries.testbed import Testbed


@pytest.fixture
def testbed(tmp_path):
    with Testbed(tmp_path) as testbed:
        yield testbed
