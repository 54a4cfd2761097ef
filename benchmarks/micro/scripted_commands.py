"""Measures scripts that repeat one command until they reach their limit, and their rollback.

    python -m benchmarks.micro.scripted_commands [--members 200000] [--max-work-ms 200]

None should take much longer than the ceiling. In a command, `#` is the number of the round, and
`...` stands for 500 numbers that no other round has.
"""

import argparse
import gc
import time

from benchmarks.harness.collection_data import KINDS, LoneMachine, adding, filling

from quorate.kv.formats.entries import ChangeSettings, LoggedCommand, encode_request

CALLS = """
PING, GET text, GET #, SET # v, SET # v EX 100, INCR n, INCRBYFLOAT f 0.1, EXPIRE # 100, MSET ...,
MGET ..., DEL ..., EXISTS ..., APPEND text x, SETRANGE # 1000000 x, SETBIT text # 1, BITCOUNT text,
BITOP XOR # text text, BITFIELD text INCRBY u8 # 1, COPY text # REPLACE, COPY small-zset # REPLACE,
COPY medium # REPLACE, RENAME # other, MOVE # 1, LCS letters letters, KEYS *, KEYS 1*2*3, SCAN 0,
SCAN 0 COUNT 1000 MATCH *1*2, RANDOMKEY, OBJECT ENCODING medium, FLUSHALL, SWAPDB 0 1,
HSET hash # v, HSET hash ..., HMSET hash ..., HMGET hash ..., HINCRBY small-hash n 1,
HGETALL small-hash, HEXPIRE small-hash 100 FIELDS 1 member:000000001, HSCAN hash 0 MATCH *1*2,
RPUSH list #, RPUSH list ..., LPOP list, LPOP list 1000, LSET list 50000 x,
RPOPLPUSH small-list small-list, LTRIM list 1000 -1, LRANGE list 0 999, SADD set ..., SPOP set,
SPOP set 100, SMISMEMBER set ..., SMEMBERS small-set, SRANDMEMBER small-set, ZADD zset # #,
ZADD zset ..., ZPOPMIN zset, ZREMRANGEBYRANK zset 0 999, ZRANGE small-zset 0 0,
ZINCRBY small-zset 1 x, ZMSCORE zset ..., ZRANGE zset 0 999 WITHSCORES, ZUNIONSTORE # 1 small-zset,
SORT small-list ALPHA, PFADD distinct #, GEOADD places 1 2 #
"""


def script_of(call: str) -> bytes:
    words = [{"#": "n", "...": "unpack(many)"}.get(word, repr(word)) for word in call.split()]
    draw = "for i = 1, 500 do many[i] = 500 * n + i end" * ("..." in call)
    return (
        f"local many = {{}} for n = 1, 1e9 do {draw} redis.pcall({', '.join(words)}) end".encode()
    )


def filled(members: int) -> LoneMachine:
    lone = LoneMachine()
    for kind in KINDS:
        lone.execute(adding(kind, f"small-{kind}".encode(), range(30)))
        for words in filling(kind, kind.encode(), members):
            lone.execute(words)
    lone.execute(adding("hash", b"medium", range(500)))
    lone.execute([b"MSET", b"text", b"x" * 10**6, b"letters", bytes(range(256))])
    lone.execute([b"MSET", *(b"%d" % (number // 2) for number in range(20_000))])
    return lone


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--members", type=int, default=200_000, help="of each large collection")
    parser.add_argument("--max-work-ms", type=int, default=200)
    options = parser.parse_args()
    machine = filled(options.members).machine
    machine.apply(encode_request(ChangeSettings("", {"max-work-ms": str(options.max_work_ms)})))
    gc.freeze()
    for call in map(str.strip, CALLS.split(",")):
        request = encode_request(LoggedCommand(0, "", [b"EVAL", script_of(call), b"0"]))
        began = time.process_time()
        machine.apply(request)
        print(f"{(time.process_time() - began) * 1000:5.0f} ms  {call}")


if __name__ == "__main__":
    main()
