import pytest
from tests.integration.compatibility.released import (
    COMMIT,
    LEVEL_6,
    NoHistoryError,
    released_python,
)
from tests.support.machines import Machines
from tests.support.steady import steady


@pytest.fixture(scope="session")
def python_of():
    """Returns the command that runs Python with the code of a commit."""

    def unpack(commit):
        try:
            return released_python(commit)
        except NoHistoryError as error:
            pytest.skip(str(error))

    return unpack


@pytest.fixture(scope="session")
def released(python_of):
    """The first release's `quorate` command."""
    return steady(python=python_of(COMMIT))


@pytest.fixture(scope="session")
def release_of_level_6(python_of):
    """The `quorate` command of the release that knows level 6."""
    return steady(python=python_of(LEVEL_6))


@pytest.fixture
def cluster(tmp_path, released):
    """Machines whose nodes run the first release until they are upgraded."""
    with Machines(tmp_path / "machines", released) as machines:
        yield machines
