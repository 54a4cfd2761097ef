"""Prints the longest processor time of each hostile script, and the cost of a rate limiter.

Run it from the root of the repository: `python -m benchmarks.script_limits [NAME...]`.
"""

import contextlib
import sys
import time

from tests.kv.lua_host import SANDBOX, EchoHost, run
from tests.kv.lua_hostile import ENDLESS, SOURCES, UNCOUNTED, run_hostile
from tests.kv.lua_slow_calls import SLOW_CALLS

from quorate.kv.errors import CommandError

LIMITER = b"""
local count = redis.call('incr', KEYS[1])
if count < tonumber(ARGV[1]) then redis.call('expire', KEYS[1], ARGV[2]) end
return {count, redis.call('ttl', KEYS[1])}
"""


def seconds(script: str) -> float:
    start = time.process_time()
    with contextlib.suppress(CommandError):
        run_hostile(script)
    return time.process_time() - start


def limiter_seconds(count: int = 1000) -> float:
    sandbox, host = SANDBOX, EchoHost(incr=1, expire=1, ttl=60)
    start = time.process_time()
    for _ in range(count):
        host.steps = 0
        sandbox.run_script(LIMITER, b"sha", [b"key"], [b"100", b"60"], host)
    return (time.process_time() - start) / count


def main() -> None:
    run("return 1")
    scripts = ENDLESS | SLOW_CALLS | SOURCES | UNCOUNTED
    for name in sys.argv[1:] or scripts:
        longest = max(seconds(scripts[name]) for _ in range(3))
        note = "  (not counted: more keys take longer)" if name in UNCOUNTED else ""
        print(f"{name:20} {longest * 1e3:7.1f} ms{note}", flush=True)
    print(f"{'rate limiter':20} {min(limiter_seconds() for _ in range(10)) * 1e6:7.1f} us")


if __name__ == "__main__":
    main()
