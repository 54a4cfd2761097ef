"""Prints how scripts end when memory runs out. Each argument is code that calls a greedy `f`."""

import resource
import sys
from pathlib import Path

from tests.kv.lua.host import EchoHost, run, run_at_level_6

FUNCTIONS = f"""local function g() end
    local function f() local s = ('x'):rep(1e5) redis.call('limit') return s{"..s" * 99} end """
LIMITS = resource.getrlimit(resource.RLIMIT_AS)


class LimitingHost(EchoHost):
    def call(self, _):
        size = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
        resource.setrlimit(resource.RLIMIT_AS, (size + 4_000_000, LIMITS[1]))


def show(run_script, script, host):
    try:
        outcome = run_script(script, host=host)
    except (MemoryError, OSError) as error:
        outcome = type(error).__name__
    sys.stdout.write(f"{outcome}\n")


if __name__ == "__main__":
    large = EchoHost(get=b"x" * 12_000_000)
    for catcher in sys.argv[1:]:
        for each in (run_at_level_6, run):
            resource.setrlimit(resource.RLIMIT_AS, LIMITS)
            show(each, FUNCTIONS + catcher, LimitingHost())
    for each in (run_at_level_6, run):
        show(each, "redis.call('get')", large)
