"""Measures rate limiters in Lua on one hot key, for three nodes of Quorate and one Redis server.

    python -m benchmarks.rate_limiter [--rounds 5] [--seconds 0.5]

Both run together and take short turns, as in `benchmarks.comparison`. 50 connections send
`EVALSHA sha 1 limiter 1000 5`.
"""

import argparse

import redis
from benchmarks.harness.systems.load import Load
from benchmarks.harness.systems.other_systems import Redis
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.turns import compare, started

FIXED_WINDOW = """
local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
return count
"""
TOKEN_BUCKET = """
local now = redis.call('TIME')
now = now[1] * 1000 + math.floor(now[2] / 1000)
local capacity, per_ms = tonumber(ARGV[1]), tonumber(ARGV[2])
local bucket = redis.call('HMGET', KEYS[1], 'tokens', 'at')
local tokens = math.min(capacity, (bucket[1] or capacity) + (now - (bucket[2] or now)) * per_ms)
local taken = tokens >= 1 and 1 or 0
redis.call('HSET', KEYS[1], 'tokens', tokens - taken, 'at', now)
redis.call('PEXPIRE', KEYS[1], 60000)
return taken
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=0.5, help="duration of each turn")
    options = vars(parser.parse_args())
    with started(Quorate) as ours, started(Redis) as theirs:
        print("| scripts per second | Quorate | Redis | ratio |\n|---|---|---|---|")
        for name, script in (("fixed window", FIXED_WINDOW), ("token bucket", TOKEN_BUCKET)):
            for system in (ours, theirs):
                with redis.from_url(f"redis://{system.servers[0]}") as client:
                    client.delete("limiter")
                    load = Load("EVALSHA", 50, sha=client.script_load(script))
            print(f"| {name} | {compare([ours, theirs], load, **options)} |", flush=True)


if __name__ == "__main__":
    main()
