"""Measures how the processor time of commands grows when a collection is ten times as large.

    python -m benchmarks.collection_growth

Commands for which Redis documents O(1) or O(log N) run on 100,000 and 1,000,000 members, those with
O(N) on 5,000 and 50,000. A command that removes members runs together with one that adds them
again.
"""

import gc
import random
import time

from benchmarks.harness.collection_data import KINDS, LoneMachine, filling, member

from quorate.wire.resp_reply import encode_reply

SECONDS = 0.03
ROUNDS = 3

# `{m}` is a random member, and `{n}` its score and position.
CONSTANT = """
LPUSH list x; LPOP list | RPUSH list x; RPOP list | LPUSHX list x; LMPOP 1 list LEFT
RPUSHX list x; LTRIM list 0 -2 | LMOVE list list LEFT RIGHT; RPOPLPUSH list list | LLEN list
LRANGE list 0 99 | LRANGE list -100 -1 | LPUSH list x; LREM list 1 x | LINDEX list -1
HGET hash {m} | HMGET hash {m} | HEXISTS hash {m} | HSTRLEN hash {m} | HLEN hash | HSCAN hash {n}000
HDEL hash {m}; HSET hash {m} 1 | HSETNX hash {m} 1 | HMSET hash {m} 1; HINCRBY hash {m} 1
HINCRBYFLOAT hash x 1 | HRANDFIELD hash | HTTL hash FIELDS 1 {m}
HEXPIRE hash 100 FIELDS 1 {m}; HPERSIST hash FIELDS 1 {m}
SREM set {m}; SADD set {m} | SISMEMBER set {m} | SMISMEMBER set {m} | SCARD set | SSCAN set {n}000
SMOVE set few {m}; SMOVE few set {m} | SRANDMEMBER set | SPOP set; SADD set x{m}
SINTER set few | SINTERCARD 2 set few | SDIFF few set | SINTERSTORE out set few
ZREM zset {m}; ZADD zset {n} {m} | ZINCRBY zset 1 {m} | ZSCORE zset {m} | ZMSCORE zset {m}
ZCARD zset | ZRANK zset {m} | ZREVRANK zset {m} | ZCOUNT zset 0 {n} | ZLEXCOUNT zset - [{m}
ZRANGE zset {n} {n} | ZREVRANGE zset 0 99 | ZRANGEBYSCORE zset {n} inf LIMIT 0 10
ZRANGEBYLEX zset [{m} + LIMIT 0 10 | ZRANGESTORE out zset 0 9 | ZRANDMEMBER zset | ZSCAN zset {n}000
ZADD zset -1 x; ZPOPMIN zset | ZADD zset inf x; ZPOPMAX zset | ZADD zset -1 x; ZMPOP 1 zset MIN
ZADD zset -1 x; ZREMRANGEBYRANK zset 0 0 | ZADD zset {n}.5 x; ZREMRANGEBYSCORE zset {n}.5 {n}.5
ZADD zset {n} x{m}; ZRANK zset {m} | ZINTER 2 zset few | ZDIFF 2 few zset
GEOADD zset 13 52 x; GEOSEARCH zset FROMMEMBER x BYRADIUS 1 km | GEOPOS zset {m}
GEODIST zset x {m} | MEMORY USAGE zset | OBJECT ENCODING set | RENAME hash out; RENAME out hash
"""
LINEAR = """
LRANGE list 0 -1 | LINDEX list {n} | LSET list {n} {m} | LPOS list x | LREM list 0 x
LINSERT list BEFORE x y | SORT_RO list ALPHA | HGETALL hash | HKEYS hash | HVALS hash
SMEMBERS set | SUNION set few | SDIFF set few | SUNIONSTORE out set few | SDIFFSTORE out set few
SINTER set set | SORT set ALPHA STORE out | ZRANGE zset 0 -1 WITHSCORES | ZRANGESTORE out zset 0 -1
ZUNION 2 zset few | ZUNIONSTORE out 2 zset set | ZINTERSTORE out 2 zset set
ZDIFFSTORE out 2 zset few | ZINTERCARD 2 zset set | COPY zset out REPLACE
"""


def filled(members: int) -> LoneMachine:
    machine = LoneMachine()
    for kind in KINDS:
        for words in filling(kind, kind.encode(), members):
            machine.execute(words)
    machine.execute(next(filling("set", b"few", 10)))
    return machine


def microseconds(machine: LoneMachine, members: int, case: str) -> float:
    begun, count = time.process_time(), 0
    while (spent := time.process_time() - begun) < SECONDS:
        number = random.randrange(members)
        for line in case.format(n=number, m=member(number).decode()).split(";"):
            encode_reply(machine.execute(line.encode().split()), 2)
        count += 1
    return spent / count * 1e6


def main() -> None:
    gc.disable()
    for cases, sizes in ((CONSTANT, (100_000, 1_000_000)), (LINEAR, (5_000, 50_000))):
        machines = {size: filled(size) for size in sizes}
        print(f"\n{'microseconds':64}{sizes[0]:10,}{sizes[1]:10,}  ratio     steps")
        for case in cases.strip().replace("\n", " | ").split(" | "):
            rounds = [[microseconds(machines[n], n, case) for n in sizes] for _ in range(ROUNDS)]
            small, large = map(min, zip(*rounds, strict=True))
            steps = machines[sizes[1]].machine.last_steps
            print(
                f"{case:64}{small:10,.0f}{large:10,.0f}{large / small:7.1f}{steps:10,}", flush=True
            )


if __name__ == "__main__":
    main()
