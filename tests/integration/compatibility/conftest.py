import pytest
from tests.integration.compatibility.released import PREVIOUS, NoHistoryError, released_python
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
def previous_python(python_of):
    """The command that runs Python with the code of the previous release."""
    return python_of(PREVIOUS)


@pytest.fixture(scope="session")
def previous(previous_python):
    """The previous release's `quorate` command."""
    return steady(python=previous_python)
