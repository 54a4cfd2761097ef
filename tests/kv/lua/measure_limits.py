"""Prints what each hostile script takes until it meets a limit, and the cost of a rate limiter.

    python -m tests.kv.lua.measure_limits [--max-work-ms 2000] [NAME...]

The times are CPU time. Scripts have the least memory, 24 MiB.
"""

import argparse
import re
import time
from pathlib import Path

from tests.kv.lua.host import SANDBOX, EchoHost, run
from tests.kv.lua.hostile import ENDLESS, SOURCES, UNCOUNTED, run_hostile
from tests.kv.lua.slow_calls import SLOW_CALLS

from quorate.kv.errors import RefusedError
from quorate.kv.work import SHORT_WORK_MS, STEPS_PER_MS
from quorate.slices import Slicer

LIMITER = b"""
local count = redis.call('incr', KEYS[1])
if count < tonumber(ARGV[1]) then redis.call('expire', KEYS[1], ARGV[2]) end
return {count, redis.call('ttl', KEYS[1])}
"""


class Stopwatch:
    """A timer that ends no slice, and notes the longest time between two pause points."""

    def __init__(self) -> None:
        self.began = self.last = time.process_time()
        self.longest = 0.0

    def begin(self) -> None:
        pass

    def is_over(self, **_: bool) -> bool:
        now = time.process_time()
        self.longest, self.last = max(self.longest, now - self.last), now
        return False


def peak_mib() -> int:
    """Returns the most memory of this process since the last call."""
    kib = int(re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())[0])
    Path("/proc/self/clear_refs").write_text("5")
    return kib // 1024


def measure(script: str, max_steps: int) -> str:
    watch, ends = Stopwatch(), []

    def attempt() -> None:
        try:
            run_hostile(script, max_steps=max_steps)
        except RefusedError as error:
            ends.append(error.text[:30])

    Slicer(watch).run(attempt)
    watch.is_over()
    return (
        f"{(watch.last - watch.began) * 1e3:6.0f} ms, {watch.longest * 1e3:4.0f} without a pause, "
        f"{peak_mib():4} MiB  {''.join(ends)}"
    )


def limiter_seconds(count: int = 1000) -> float:
    sandbox, host = SANDBOX, EchoHost(incr=1, expire=1, ttl=60)
    start = time.process_time()
    for _ in range(count):
        host.steps = 0
        sandbox.run_script(LIMITER, b"sha", [b"key"], [b"100", b"60"], host)
    return (time.process_time() - start) / count


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--max-work-ms", type=int, default=SHORT_WORK_MS)
    parser.add_argument("names", nargs="*")
    options = parser.parse_args()
    run("return 1")
    scripts = ENDLESS | SLOW_CALLS | SOURCES | UNCOUNTED
    for name in options.names or scripts:
        figures = measure(scripts[name], options.max_work_ms * STEPS_PER_MS)
        note = "  (not counted: more keys take longer)" if name in UNCOUNTED else ""
        print(f"{name:20} {figures}{note}", flush=True)
    print(f"{'rate limiter':20} {min(limiter_seconds() for _ in range(10)) * 1e6:7.1f} us")


if __name__ == "__main__":
    main()
