import pytest
from benchmarks.harness.systems.load import find_compiler
from benchmarks.harness.systems.system import NotInstalledError


@pytest.fixture(scope="session")
def _needs_compiler():
    try:
        find_compiler()
    except NotInstalledError as error:
        pytest.skip(str(error))
