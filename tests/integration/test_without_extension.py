"""A cluster works without the C extension of google-crc32c, which Alpine lacks."""

import pytest
from tests.support.eventually import HANG_S
from tests.support.machines import Machines
from tests.support.steady import STEADY_QUORATE, steady

from quorate.client.clerk.blocking import Clerk

pytestmark = pytest.mark.processes

WITHOUT = steady(
    "-c",
    """import sys; sys.modules['google_crc32c._crc32c'] = None
from quorate.cli.main import main; main()""",
)


@pytest.mark.long
def test_large_values(tmp_path):
    value = bytes(range(250)) * 4000
    with Machines(tmp_path, program=WITHOUT) as machines:
        founders = machines.found(3)
        with Clerk(machines.servers) as clerk:
            for number in range(5):
                clerk.put(f"k{number}", value, timeout=HANG_S)
        for machine in founders:
            assert "Warning" not in machine.log
            machine.stop()
            machine.program = STEADY_QUORATE
            machine.start()
        machines.wait_until_serving(founders)
        with Clerk(machines.servers) as clerk:
            assert clerk.get("k4", timeout=HANG_S) == value
