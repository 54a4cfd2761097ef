"""An import reads commands as the source did, whatever the order and case of their options.

`HSETEX h FIELDS 1 f v PXAT t` was imported without its deadline, and with a field named `PXAT`.
Keys, fields and values are named like options here. A server rejects some of the commands.
"""

import re

import pytest
from hypothesis import HealthCheck, Phase, example, given, settings
from hypothesis import strategies as st
from tests.migration.sources import Import, running_source
from tests.support.in_process import quorate

from quorate.wire.resp_client import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.long]

FAR_S = 4_000_000_000
NAMES = ["PXAT", "FIELDS", "NX", "gt", "KEEPTTL", "DB", "LIMIT", "1"]
EXPIRY = "EX $s | PX $ms | EXAT $date | PXAT $date_ms"
CONDITION = "[NX | XX | GT | LT]"
TRIMMING = "MAXLEN 2 | MAXLEN = 3 | MAXLEN ~ 1 | MINID 2 | MINID ~ 9"

# The parts in brackets are shuffled. Those in square brackets may be left out or repeated.
TEMPLATES = [
    f"SET $string $v [NX | XX | IFEQ $v | IFNE $v] [GET] [{EXPIRY} | KEEPTTL]",
    # Redis 8.8.0 passes on a repeated `EX` or `PX` of `MSETEX` in a form that it cannot read.
    f"MSETEX 2 $string $v $string $v [NX | XX] <{EXPIRY} | KEEPTTL | >",
    f"GETEX $string [{EXPIRY} | PERSIST]",
    "DELEX $string [IFEQ $v | IFNE $v]",
    f"EXPIRE $key $s {CONDITION} [XX]",
    f"PEXPIREAT $key $date_ms {CONDITION} [XX]",
    "COPY $key $key [DB 0 | DB 1] [REPLACE]",
    "MOVE $key 1",
    "RESTORE $string $date_ms $payload <ABSTTL> [REPLACE] [IDLETIME 5 | FREQ 5]",
    f"HSETEX $hash <FIELDS 1 $v $v | FIELDS 2 $v $v $v $v> [FNX | FXX] [{EXPIRY} | KEEPTTL]",
    f"HSETEX $hash <FIELDS 1 $v $v | FIELDS 2 $v $v $v $v> <{EXPIRY}>",
    f"HGETEX $hash <FIELDS 1 $v | FIELDS 2 $v $v> [{EXPIRY} | PERSIST]",
    f"HEXPIRE $hash $s <FIELDS 1 $v | FIELDS 3 $v $v $v> {CONDITION}",
    f"HPEXPIREAT $hash $date_ms <FIELDS 1 $v | FIELDS 3 $v $v $v> {CONDITION}",
    "HPERSIST $hash <FIELDS 2 $v $v>",
    "HGETDEL $hash <FIELDS 2 $v $v>",
    "HINCRBYFLOAT $hash $v 0.5",
    "ZADD $zset [NX | XX] [GT | LT] [CH] [INCR] $n $v",
    "ZRANGESTORE $zset $zset 0 9 [BYSCORE] [REV] [LIMIT 1 2]",
    "SORT $zset <ALPHA> [DESC] [LIMIT 0 2] <STORE $list>",
    f"XADD $stream [NOMKSTREAM] [KEEPREF] [IDMPAUTO $v | IDMP $v $v] [{TRIMMING}] * $v $v",
    "XADD $stream <MAXLEN ~ 1> <LIMIT 500> [KEEPREF] * $v $v",
    f"XTRIM $stream <{TRIMMING}> [LIMIT 500] [KEEPREF]",
    "XGROUP CREATE $stream $v 0 [MKSTREAM] [ENTRIESREAD 1]",
    "XREADGROUP <GROUP NX $v> [COUNT 1] [NOACK] STREAMS $stream >",
    "XCLAIM $stream NX $v 0 1-0 2-0 [FORCE] [JUSTID] [RETRYCOUNT 1] [IDLE 5] [LASTID 2-0]",
]
KEYS = {
    "$string": ["EX", "GET"],
    "$hash": ["FIELDS", "PXAT"],
    "$zset": ["CH", "BYLEX"],
    "$list": ["STORE"],
    "$stream": ["MAXLEN"],
}
WORDS = {name: st.sampled_from(keys) for name, keys in KEYS.items()} | {
    "$key": st.sampled_from(["EX", "GET", "FIELDS", "DB"]),
    "$v": st.sampled_from(NAMES),
    "$n": st.integers(0, 3),
    "$s": st.integers(5000, 5003),
    "$ms": st.integers(5_000_000, 5_000_003),
    "$date": st.integers(FAR_S, FAR_S + 3),
    "$date_ms": st.integers(1000 * FAR_S, 1000 * FAR_S + 3),
}
FIRST = [
    ["MSET", "EX", "NX", "GET", "1"],
    *[["HSET", key, *[word for name in NAMES[:5] for word in (name, 1)]] for key in KEYS["$hash"]],
    ["HEXPIREAT", "FIELDS", FAR_S, "FIELDS", 2, "PXAT", "FIELDS"],
    ["ZADD", "CH", 1, "NX", 2, "gt", 3, "DB"],
    *[["XADD", "MAXLEN", number, "a", "b"] for number in (1, 2, 3)],
    ["XGROUP", "CREATE", "MAXLEN", "NX", 0],
]


@st.composite
def commands(draw):
    template = draw(st.sampled_from(TEMPLATES))
    head, middle, tail = re.fullmatch(r"([^[<]*)((?:[\[<].*?[]>] ?)*)(.*)", template).groups()
    options = [
        draw(st.sampled_from(choices.split("|")))
        for bracket, choices in re.findall(r"([\[<])(.*?)[]>]", middle)
        for _ in range(1 if bracket == "<" else draw(st.sampled_from([0, 0, 1, 1, 1, 2])))
    ]
    spelled = draw(st.sampled_from([str, str.lower]))
    words = " ".join([head, spelled(" ".join(draw(st.permutations(options)))), tail]).split()
    return [draw(WORDS[word]) if word in WORDS else word for word in words]


def execute(source, script):
    source.must("SET", "EX", "dumped")
    payload = source.must("DUMP", "EX")
    script = [[payload if word == "$payload" else word for word in each] for each in FIRST + script]
    source.send(b"".join(encode_command(*words) for words in script))
    source.replies(len(script))


def property_test(examples):
    """The servers are shared by the examples, and a failing script is too slow to shrink."""

    def decorate(test):
        test = given(script=st.lists(commands(), min_size=25, max_size=25))(test)
        test = example(
            script=[
                ["HSETEX", "PXAT", "FIELDS", 1, "f", "v", "PXAT", 1000 * FAR_S],
                ["HPEXPIREAT", "PXAT", 1000 * FAR_S, "FIELDS", 1, "gt", "NX"],
                ["MSETEX", 1, "EX", "v", "EXAT", FAR_S, "EXAT", FAR_S + 1],
                *[["XADD", "MAXLEN", "IDMP", "producer", 1, "MAXLEN", 9, "*", "a", "b"]] * 2,
                ["XADD", "MAXLEN", "MAXLEN", 1, "IDMP", "producer", 1, "*", "a", "b"],
            ]
        )(test)
        return settings(
            max_examples=examples * settings().max_examples // 100,
            phases=[Phase.explicit, Phase.generate],
            suppress_health_check=list(HealthCheck),
        )(test)

    return decorate


@pytest.fixture(scope="module")
def redis():
    with running_source("--appendonly", "yes", "--appendfsync", "always", kind="redis8") as server:
        yield server


@property_test(examples=20)
def test_append_only_file_gives_the_data_of_redis(redis, target, tmp_path, script):
    redis.must("FLUSHALL")
    (log,) = redis.directory.glob("*/*.incr.aof")
    start = log.stat().st_size
    execute(redis, script)
    (tmp_path / "appendonly.aof").write_bytes(log.read_bytes()[start:])
    target.must("FLUSHALL")
    ended = quorate("import", tmp_path / "appendonly.aof", "--servers", target.servers[0])
    assert ended.returncode == 0, ended.stderr
    assert target.contents(databases=[1, 0]) == redis.contents(databases=[1, 0])


@pytest.fixture(params=["redis8", pytest.param("valkey", marks=pytest.mark.soak)])
def followed(request, target):
    """A source that a live import follows."""
    with running_source(kind=request.param) as source, Import(source.url, target.servers) as live:
        live.await_caught_up()
        yield source


@property_test(examples=20)
def test_live_import_gives_the_data_of_the_source(followed, target, script):
    followed.must("FLUSHALL")
    execute(followed, script)
    followed.must("WAIT", 1, 0)
    assert target.contents(databases=[1, 0]) == followed.contents(databases=[1, 0])
