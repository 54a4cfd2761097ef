"""Leaves repetitions of a test to `make soak`, and gives them new seeds in every run.

Each pytest run draws one first seed, from which all soak tests count up. Hypothesis's night profile
uses it too. Test ids contain only the offset, such as `new+3`, so they are the same in every run.
To replay a failure, run the test with the `--soak-seed` that was printed. CI's seeds are fixed.
"""

import os
import secrets

import pytest
from hypothesis import settings

_VARIABLE = "SOAK_SEED"
"""The environment variable that holds the first seed, so that xdist's workers inherit it."""


def first_in_ci(first, *others):
    """Returns the values for `parametrize`, all but the first with the marker `soak`."""
    rows = [other if isinstance(other, tuple) else (other,) for other in others]
    return [first, *(pytest.param(*row, marks=pytest.mark.soak) for row in rows)]


def first_seed():
    """Returns this run's first seed. Only tests with the marker `soak` may use it."""
    return int(os.environ.setdefault(_VARIABLE, str(secrets.randbelow(10**9))))


def new_seeds(count, *values):
    """Returns soak cases for `parametrize`. Each consists of `values`, followed by a new seed."""
    prefix = "".join(f"{value}-" for value in values)
    return [
        pytest.param(
            *values, first_seed() + offset, id=f"{prefix}new+{offset}", marks=pytest.mark.soak
        )
        for offset in range(count)
    ]


# ---------------------------------------------------------------------- hooks


def pytest_addoption(parser):
    parser.addoption(
        "--soak-seed",
        type=int,
        help=f"the soak's first seed, to replay a run (default: ${_VARIABLE}, or a new seed)",
    )


@pytest.hookimpl(tryfirst=True)  # Hypothesis loads its profile and its seed in this hook too
def pytest_configure(config):
    if config.option.soak_seed is not None:
        os.environ[_VARIABLE] = str(config.option.soak_seed)
    seed = first_seed()  # before any worker starts
    if _is_night(config):
        # With CI=true, every profile inherits `derandomize`, which overrides any seed.
        settings.register_profile("night", settings.get_profile("night"), derandomize=False)
        if config.option.hypothesis_seed is None:
            config.option.hypothesis_seed = str(seed)


def pytest_sessionstart(session):
    _print_seed(session.config)  # `pytest_report_header` prints nothing under -q


def pytest_terminal_summary(config, exitstatus):
    if exitstatus != pytest.ExitCode.OK:
        _print_seed(config)


def _is_night(config):
    return config.getoption("--hypothesis-profile", None) == "night"


def _print_seed(config):
    has_no_soak = "not soak" in config.option.markexpr or config.getoption("--stage", None)
    may_use_seed = _is_night(config) or not has_no_soak
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    if may_use_seed and reporter is not None and not hasattr(config, "workerinput"):
        reporter.write_line(f"replay this run's new seeds with --soak-seed={first_seed()}")
