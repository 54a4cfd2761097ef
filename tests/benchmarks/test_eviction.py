"""The hit rates that the benchmark of eviction reports."""

from statistics import fmean

import pytest
from benchmarks.micro.eviction import draw, exact_lru, exact_random, of_machine

pytestmark = pytest.mark.long

CAPACITY = 200


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "volatile-lru"])
def test_policy_is_nearer_to_exact_lru_than_to_chance(policy):
    requests = draw(keys=2_000, requests=6_000, exponent=0.9, phases=1)
    lru = fmean(exact_lru(requests, CAPACITY))
    chance = fmean(exact_random(requests, CAPACITY))
    measured = fmean(of_machine(requests, CAPACITY, policy, reads_per_s=200))
    assert measured > (lru + chance) / 2 > chance
