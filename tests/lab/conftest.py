import pytest

from quorate.lab.environment.costs import NOTHING, VIRTUAL
from quorate.lab.environment.world import Edition, LabWorld
from quorate.simulator.machines.scheduler import RealTime, Scheduler, VirtualTime
from quorate.simulator.machines.tasks import Tasks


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
