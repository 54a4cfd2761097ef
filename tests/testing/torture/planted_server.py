"""A server under test with a planted bug. Arguments: `PLANTS:BUG PROXIES serve ...`."""

import importlib
import sys

import pytest

from quorate.testing.torture.server import run

if __name__ == "__main__":
    module, _, bug = sys.argv.pop(1).partition(":")
    getattr(importlib.import_module(f"tests.faults.plants.{module}"), bug)(pytest.MonkeyPatch())
    run()
