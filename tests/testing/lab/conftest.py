import pytest

from quorate.testing.lab.environment.costs import NOTHING, VIRTUAL
from quorate.testing.lab.environment.world import Edition, LabWorld
from quorate.testing.simulator.machines.scheduler import RealTime, Scheduler, VirtualTime
from quorate.testing.simulator.machines.tasks import Tasks


@pytest.fixture
def world(request):
    """A world in virtual time, unless the test is marked `on_both_clocks`."""
    is_real = getattr(request, "param", "virtual") == "real"
    return LabWorld(
        Tasks(Scheduler(RealTime() if is_real else VirtualTime())),
        seed=1,
        costs=NOTHING if is_real else VIRTUAL,
        edition=Edition.Y2018,
        report=lambda _: None,
    )
