"""A server under test with a planted bug. Arguments: `PLANTS:BUG PROXIES serve ...`."""

import importlib
import sys

import pytest

from quorate.verification.torture.server import run

# Few faults last for the default timeout, so in some runs no write would reach this bug.
SERVE_OPTIONS = {"timed_out_write_not_executed": ["--command-timeout-s=0.2"]}

if __name__ == "__main__":
    module, _, bug = sys.argv.pop(1).partition(":")
    sys.argv += SERVE_OPTIONS.get(bug, [])
    getattr(importlib.import_module(f"tests.planted_bugs.plants.{module}"), bug)(
        pytest.MonkeyPatch()
    )
    run()
