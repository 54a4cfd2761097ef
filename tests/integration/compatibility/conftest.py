import functools

import pytest
from tests.integration.compatibility.released import (
    COMMIT,
    LEVEL_6,
    NoHistoryError,
    released_python,
)
from tests.support.cluster import PATIENT_FOLLOWERS
from tests.support.machines import Machines


@pytest.fixture(scope="session")
def python_of(tmp_path_factory):
    """Returns the command that runs Python with the code of a commit."""

    @functools.cache
    def unpack(commit):
        try:
            return released_python(tmp_path_factory.mktemp("released"), commit)
        except NoHistoryError as error:
            pytest.skip(str(error))

    return unpack


@pytest.fixture(scope="session")
def released(python_of):
    """The first release's `quorate` command."""
    return (*python_of(COMMIT), "-m", "quorate.cli")


@pytest.fixture(scope="session")
def release_of_level_6(python_of):
    """The `quorate` command of the release that knows level 6."""
    return (*python_of(LEVEL_6), "-m", "quorate.cli")


@pytest.fixture
def cluster(tmp_path, released):
    """Machines whose nodes run the first release until they are upgraded."""
    with Machines(tmp_path / "machines", released, PATIENT_FOLLOWERS) as machines:
        yield machines
