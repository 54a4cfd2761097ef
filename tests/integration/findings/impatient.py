"""Runs a module of Quorate in which findings do not wait as long as a restart may take.

    python impatient.py MODULE serve ...

The real delays are tested in memory, and by `test_ordinary_life_raises_no_alarm`.
"""

import functools
import os
import runpy
import sys

from quorate.node.findings.cluster import CATCH_UP_S
from quorate.node.findings.definition import Finding
from quorate.node.monitoring import load
from quorate.server.life import running_node

DELAY_S = 3
SYNCS_ON_LOOP = "SYNCS_ON_LOOP"
"""With this environment variable, a node never finds its disk slow enough to use a thread."""


def main():
    real = Finding.delay_of

    def delay_of(finding, occurrence):
        delay_s = real(finding, occurrence)
        return min(delay_s, DELAY_S) if delay_s < CATCH_UP_S else delay_s

    Finding.delay_of = delay_of
    load.WINDOW_US = (DELAY_S - 1) * 1_000_000
    if SYNCS_ON_LOOP in os.environ:
        running_node.LogWriter = functools.partial(running_node.LogWriter, clock=lambda: 0.0)
    runpy.run_module(sys.argv.pop(1), run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
