import pytest
from tests.integration.compatibility.released import (
    LEVEL_6,
    NoHistoryError,
    released_program,
    released_python,
)
from tests.support.cluster import PATIENT_FOLLOWERS
from tests.support.machines import Machines


@pytest.fixture(scope="session")
def python_of_release(tmp_path_factory):
    """Runs Python with the first release's code."""
    try:
        return released_python(tmp_path_factory.mktemp("released"))
    except NoHistoryError as error:
        pytest.skip(str(error))


@pytest.fixture(scope="session")
def released(python_of_release):
    """The first release's `quorate` command."""
    return (*python_of_release, "-m", "quorate.cli")


@pytest.fixture(scope="session")
def release_of_level_6(tmp_path_factory):
    """The `quorate` command of the release that knows level 6."""
    try:
        return released_program(tmp_path_factory.mktemp("released"), LEVEL_6)
    except NoHistoryError as error:
        pytest.skip(str(error))


@pytest.fixture
def cluster(tmp_path, released):
    """Machines whose nodes run the first release until they are upgraded."""
    with Machines(tmp_path / "machines", released, PATIENT_FOLLOWERS) as machines:
        yield machines
