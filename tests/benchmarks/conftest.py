import pytest
from benchmarks.harness.jobs.ledger import Ledger
from benchmarks.harness.systems.load import find_compiler
from benchmarks.harness.systems.system import NotInstalledError


@pytest.fixture(scope="session")
def _needs_compiler():
    try:
        find_compiler()
    except NotInstalledError as error:
        pytest.skip(str(error))


@pytest.fixture
def ledger_of(tmp_path):
    def read(*lines):
        """Each line is `EVENT JOB DETAIL`, and happens one second after the line before."""
        ledger = Ledger(tmp_path / "ledger")
        ledger.path.write_text("".join(f"{time} {line}\n" for time, line in enumerate(lines)))
        ledger.read()
        return ledger

    return read
