"""A cluster recovers when its log commits more slowly than requests time out."""

import pytest

from quorate.testing.simulator.settings import draw_options
from quorate.testing.simulator.world import World


@pytest.mark.long
@pytest.mark.parametrize("seed", [467, 966])
def test_repetitions_do_not_outgrow_a_slow_log(seed):
    """Followers repeated their proposals every 200 ms, faster than the leader committed them."""
    World(draw_options(seed, seconds=6, upgrade=True, slices=False)).run()
