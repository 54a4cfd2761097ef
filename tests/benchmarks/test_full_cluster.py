"""Real workers empty a queue that has filled the cluster, while its producer keeps trying."""

import dataclasses

import pytest
from benchmarks.harness.jobs.programs import INSTALLED
from benchmarks.harness.networks.hosts import why_impossible
from benchmarks.sizes.full_cluster import PROGRAMS, work_off

MAX_MEMORY = 200_000


@pytest.mark.machines
@pytest.mark.soak
@pytest.mark.skipif(not INSTALLED.exists(), reason="`make bench-jobs` installs the programs")
@pytest.mark.parametrize("name", PROGRAMS)
def test_workers_start_far_above_the_limit_and_lose_no_job(name, tmp_path):
    if reason := why_impossible():
        pytest.skip(reason)
    program = dataclasses.replace(PROGRAMS[name], workers=2)
    run = work_off(program, tmp_path, MAX_MEMORY, is_lowered=True)
    assert run.exits == 0
    assert run.most_bytes < 1.5 * MAX_MEMORY
