"""A seeded mix of the write commands of Redis and Valkey, on few keys so that they interact.

A release that lacks a command refuses it, and so does a key of another type. All members of
the sorted sets $x have the same score.
"""

import random
import re

from quorate.wire.resp_client import encode_command

TEMPLATES = """
SET $s $v; SET $s $n; SET $s $v PX $t; SET $s $n NX GET; SET $s $n XX KEEPTTL; SETEX $s 3000 $v
PSETEX $s $t $n; SETNX $s $n; GETSET $s $n; GETDEL $s; GETEX $s PX $t; GETEX $s PERSIST
MSET $s $v $s $n; MSETNX $s $v $s $n; APPEND $s $v; SETRANGE $s $i $v; INCR $s; DECR $s
INCRBY $s $n; DECRBY $s $n; INCRBYFLOAT $s $f; SETBIT $s $i 1; BITOP XOR $s $s $s; BITOP NOT $s $s
BITFIELD $s OVERFLOW SAT INCRBY i5 $i $n; SET $s $n IFEQ $n; DELIFEQ $s $n; MSETEX 1 $s $v PX $t
LPUSH $l $m $m; RPUSH $l $m $m $m $m; RPUSH $l $m $v; LPUSHX $l $m; RPUSHX $l $m; LPOP $l; RPOP $l 2
LSET $l 0 $m; LINSERT $l BEFORE $m $m; LREM $l -1 $m; LTRIM $l 1 20; LMOVE $l $l LEFT RIGHT
RPOPLPUSH $l $l; LMPOP 2 $l $l LEFT COUNT 2; BLPOP $l 0.002; BLMOVE $l $l RIGHT LEFT 0.002
SORT $l ALPHA STORE $l; SORT $e BY s* GET # GET s* ALPHA STORE $l
SADD $e $m $m $m $m; SADD $e $n; SREM $e $m; SPOP $e; SPOP $e 2; SMOVE $e $e $m
SUNIONSTORE $e $e $e; SINTERSTORE $e $e $e; SDIFFSTORE $e $e $e
HSET $h $m $v $m $n; HSET $h $m $n; HMSET $h $m $n $m $n; HSETNX $h $m $v; HDEL $h $m
HINCRBY $h $m $n; HINCRBYFLOAT $h $m $f; HPEXPIRE $h $t FIELDS 2 $m $m; HPERSIST $h FIELDS 1 $m
HPEXPIRE $h $t GT FIELDS 2 $m $m; HPEXPIRE $h $t NX FIELDS 3 $m $m $m; HPEXPIRE $h $t LT FIELDS 1 $m
HSETEX $h PX $t FIELDS 2 $m $n $m $v; HSETEX $h KEEPTTL FIELDS 1 $m $n; HGETDEL $h FIELDS 1 $m
HSETEX $h FNX PX $t FIELDS 1 $m $n; HGETEX $h PX $t FIELDS 1 $m; HGETEX $h PERSIST FIELDS 1 $m
ZADD $z $f $m $f $m $f $m; ZADD $z GT $f $m; ZADD $z INCR $f $m; ZINCRBY $z $f $m; ZREM $z $m
ZPOPMIN $z; ZPOPMAX $z 2; ZMPOP 1 $z MIN; BZPOPMIN $z 0.002; ZREMRANGEBYRANK $z 0 0
ZREMRANGEBYSCORE $z (1 2; ZREMRANGEBYLEX $z [1 [2; ZRANGESTORE $z $z 0 5; ZDIFFSTORE $z 2 $z $z
ZADD $x 0 $m 0 $m 0 $m 0 $v; ZREMRANGEBYLEX $x [1 (4; ZRANGESTORE $z $x (2 [6 BYLEX
ZUNIONSTORE $z 3 $z $z $e WEIGHTS $f $f $f; ZINTERSTORE $z 2 $z $z AGGREGATE MAX
GEOADD $g $f $f $m; GEOSEARCHSTORE $z $g FROMLONLAT 0 0 BYRADIUS 900 km STOREDIST
GEORADIUS $g 0 0 500 km STORE $g; GEORADIUSBYMEMBER $g $m 500 km STOREDIST $z
PFADD $p $v $v; PFCOUNT $p; PFCOUNT $p $p; PFMERGE $p $p $p
XADD $q * $m $v; XADD $q MAXLEN ~ 3 LIMIT 200 * $m $n; XADD $q NOMKSTREAM MAXLEN 6 * a $v
XADD $q $i-* a b; XTRIM $q MINID ~ $i; XTRIM $q MAXLEN 4; XDEL $q $i-0 $i-0; XSETID $q $i
XGROUP CREATE $q $d 0 MKSTREAM; XGROUP CREATE $q 0 0 MKSTREAM; XGROUP SETID $q $d 0
XGROUP DESTROY $q 1; XGROUP CREATECONSUMER $q $d $m; XGROUP DELCONSUMER $q $d $m; XACK $q $d $i-0
XREADGROUP GROUP 0 $m COUNT 2 STREAMS $q >; XREADGROUP GROUP $d $m NOACK STREAMS $q >
XAUTOCLAIM $q $d $m 0 0 COUNT 2; XCLAIM $q $d $m 0 $i-0 $i-0 FORCE
DEL $k; UNLINK $k $k; RENAME $k $k; RENAMENX $k $k; COPY $k $k; COPY $k $k DB $d REPLACE; MOVE $k $d
PEXPIRE $k $t; PEXPIRE $k $t GT; PEXPIRE $k $t LT; EXPIRE $k 3000 NX; EXPIRE $k -1; PERSIST $k
SELECT $d; PUBLISH news $v; EVAL $script 2 $l $s
"""
_COMMON = [each.split() for each in re.split(r"[;\n]", TEMPLATES) if each.strip()]
_RARE = [["SWAPDB", "$d", "$d"]] * 4 + [["FLUSHDB"]]
_SCRIPT = "redis.pcall('rpush', KEYS[1], redis.call('time')[2]) redis.pcall('incr', KEYS[2])"
_KINDS = "slehzgpq"


class RandomWrites:
    """With a `prefix` for its keys, such as a hash tag, it spares the keys of other writers."""

    def __init__(self, client, seed, without=(), prefix=""):
        self._prefix = prefix
        self._common = [w for w in _COMMON if not any(text in " ".join(w) for text in without)]
        self._client = client
        self._rng = random.Random(seed)

    def send(self, count):
        """Executes about this many commands."""
        rng = self._rng
        for _ in range(count // 25):
            commands = [self._command(self._common) for _ in range(25)]
            commands[5:10] = [["MULTI"], *commands[5:10], ["EXEC"]]
            if rng.random() < 0.05 and not self._prefix:
                commands.append(self._command(_RARE))
            if (payload := self._client.call("DUMP", self._word("$k"))) is not None:
                commands.append(["RESTORE", self._word("$k"), self._word("$t"), payload, "REPLACE"])
            self._client.send(b"".join(encode_command(*words) for words in commands))
            self._client.replies(len(commands))

    def _command(self, templates):
        words = [self._word(word) for word in self._rng.choice(templates)]
        # A blocking command would wait for the next turn of the server's timer.
        is_blocking = words[-1] == "0.002" and not self._client.call("EXISTS", words[1])
        return ["PING"] if is_blocking else words

    def _word(self, word):
        rng = self._rng
        match word:
            case "$k":
                return self._word(f"${rng.choice(_KINDS)}")
            case "$v":
                return rng.randbytes(rng.randrange(6))
            case "$n" | "$i":
                return rng.randrange(50)
            case "$m":
                return rng.randrange(8)
            case "$d":
                return rng.choice([0, 0, 1, 15])
            case "$f":
                return repr(rng.uniform(-5, 5))
            case "$t":  # expires at once, is held until the switch, or is far
                return rng.choice([rng.randint(1, 20), rng.randint(100_000, 110_000), 3_600_000])
            case "$script":
                return _SCRIPT
        if word.startswith("$i-"):
            return f"{rng.randrange(1, 9)}{word[2:]}"
        return f"{self._prefix}{word[1]}{rng.randrange(8)}" if word.startswith("$") else word
