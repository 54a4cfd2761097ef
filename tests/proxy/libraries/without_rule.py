"""Runs `quorate` without one of the proxy's rules. It needs the interpreted build.

    python without_rule.py RULE ARGUMENTS...

RULE is a path below `quorate.proxy.core.jobs`. A method of `JobRules` gets its default behaviour
back, and any other function always returns False.
"""

import pkgutil
import runpy
import sys

from quorate.compilation import IS_COMPILED
from quorate.proxy.core.jobs.rules import JobRules


def remove(rule):
    path, _, name = rule.rpartition(".")
    owner = pkgutil.resolve_name(f"quorate.proxy.core.jobs.{path}")
    delattr(owner, name)
    if not hasattr(JobRules, name):
        setattr(owner, name, lambda *_, **__: False)


if __name__ == "__main__":
    assert not IS_COMPILED
    remove(sys.argv.pop(1))
    runpy.run_module("quorate.cli", run_name="__main__")
