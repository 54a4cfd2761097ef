"""The calls of the log of level 7 that are not drawn; see `level7.run_lines`."""

import re

SUBCOMMANDS = """
XGROUP CREATE s g 0, XGROUP SETID s g 0, XGROUP DESTROY s g, XGROUP CREATECONSUMER s g c,
XGROUP DELCONSUMER s g c, XINFO STREAM s, XINFO GROUPS s, XINFO CONSUMERS s g, PUBSUB CHANNELS,
PUBSUB NUMPAT, MEMORY STATS, QUORATE.FEED ADD s a 1, QUORATE.FEED DEL s, QUORATE.FEED LIST,
QUORATE.FEED POSITION s, SET a 1 IFNE 1
"""

EVENTS = """
SET soon v PX 5, HSET h a 1 b 2, HPEXPIRE h 5 FIELDS 1 a, GET missing
wait 5
XGROUP CREATE s g $ MKSTREAM, XADD s * a 1, XREADGROUP GROUP g c STREAMS s >, XGROUP SETID s g 0
XGROUP DELCONSUMER s g c, XGROUP DESTROY s g, XRANGE quorate:feed:all - +
compare
"""

MESSAGES = """
PUBLISH news a, SPUBLISH news b, PUBLISH none c, PUBLISH unheard d, PUBLISH news x^2000
PUBSUB CHANNELS, PUBSUB CHANNELS n*, PUBSUB NUMSUB news none, PUBSUB NUMPAT, PUBSUB HELP
PUBSUB SHARDCHANNELS, PUBSUB SHARDNUMSUB news
compare
"""

STREAMS = """
FLUSHALL, XGROUP CREATE s g 0 MKSTREAM ENTRIESREAD 0, XGROUP CREATE s other $
XADD s 1-* a 1, XADD s 1-* a 2 b 3, XADD s 1 a 1, XADD s * a x^5000, XADD s * b 1
XREADGROUP GROUP g ann COUNT 3 STREAMS s >, XREADGROUP GROUP other bob NOACK STREAMS s >
wait 100
XREADGROUP GROUP g ann STREAMS s 0, XPENDING s g, XPENDING s g IDLE 0 - + 9 ann, XDEL s 1-1
wait 100
XCLAIM s g bob 50 1-0 1-1 RETRYCOUNT 7, XCLAIM s other bob 0 1-0 FORCE JUSTID LASTID 9
XAUTOCLAIM s g cy 50 0 COUNT 5, XACK s g 1-0 1-5, XGROUP CREATECONSUMER s g dan
XINFO STREAM s, XINFO STREAM s FULL, XINFO GROUPS s, XINFO CONSUMERS s g, XINFO HELP, XGROUP HELP
compare
XGROUP SETID s g 0 ENTRIESREAD 1, XGROUP DELCONSUMER s g cy, XGROUP DESTROY s other, COPY s t
XSETID s 9999999999999 ENTRIESADDED 9 MAXDELETEDID 5, XREAD STREAMS s t $ 0, MEMORY USAGE s
QUORATE.XLOAD u HISTORY 9 9 2, QUORATE.XLOAD u GROUP g 5 -1
QUORATE.XLOAD u CONSUMER g ann 1000 -1 3 1000 2 4 1000 1, XINFO STREAM u FULL
EVAL for~i=1,700~do~redis.call('XADD','long',i,'f',i)~end 0, XGROUP CREATE long g 0
XREADGROUP GROUP g ann COUNT 600 STREAMS long >, XAUTOCLAIM long g bob 0 0 COUNT 9 JUSTID
XPENDING long g - + 5 ann, XPENDING long g IDLE 99 - + 5, XTRIM long MAXLEN ~ 450
XTRIM long MINID 333, XADD long MAXLEN ~ 10 LIMIT 150 * a 1, XREVRANGE long + - COUNT 3
compare
XGROUP DELCONSUMER long g ann, XGROUP DESTROY long g, FLUSHALL
"""

FEEDS = """
QUORATE.FEED ADD quorate:feed:a a 3, QUORATE.FEED ADD quorate:feed:ab ab 9, QUORATE.FEED HELP
QUORATE.FEED ADD quorate:feed:a b 3, QUORATE.FEED ADD other a 3, QUORATE.FEED ADD quorate:feed:a a 4
SET a 1, SET ab x^3000 PX 5, RPUSH abc 1, RENAME a b, MOVE abc 1, SET quorate:a 1
wait 5
QUORATE.FEED POSITION quorate:feed:a, QUORATE.FEED LIST, XRANGE quorate:feed:ab - +
MSET a 1 0..1999
DEL quorate:feed:a, XADD quorate:feed:a * a 1, QUORATE.FEED ADD quorate:feed:ab ab 1, SWAPDB 0 1
compare
FLUSHALL, XRANGE quorate:feed:a - +, QUORATE.FEED DEL quorate:feed:a
QUORATE.FEED DEL quorate:feed:ab, QUORATE.FEED POSITION quorate:feed:a
"""

LARGE = """
SET a v, DIGEST a, SET a w IFNE v, SET a w IFNE x, SET a x IFDNE 0^16, SET a y IFDEQ 0^16
DELEX a IFDNE 0^16, SET a 10, INCRBYFLOAT a inf, BITCOUNT a -1 -2, MEMORY STATS, MEMORY DOCTOR
MEMORY HELP, MEMORY PURGE, MEMORY MALLOC-STATS, OBJECT HELP, OBJECT REFCOUNT a
SCRIPT HELP, FUNCTION HELP
SETRANGE a 1100000 x, BITCOUNT a, BITPOS a 1, BITOP NOT b a, COPY a c, DIGEST a, DEL b c
compare
SET a ab^200, SET b ba^300, LCS a b IDX, LCS a b, SET a x^70000, APPEND a y, GETRANGE a 0 999
PFADD h x^900 0..999, PFCOUNT h, PFADD d 0..3999
PFCOUNT h d, PFMERGE m h, PFMERGE m d, FLUSHALL
RPUSH l 0..2999 x^3000, LINDEX l 1500, LPOS l x^3000, LSET l 1500 a, LINSERT l BEFORE 2000 b
LREM l 0 a, LREM l -1 x^3000, LTRIM l 9 -9, LRANGE l 0 -1, SORT l ALPHA LIMIT 0 3, DEL l
RPUSH l 1^90 2^2000 0..40, HSET h:1 f 1, SORT l ALPHA BY h:*->f GET # GET h:*->f GET *, SORT l ALPHA
LREM l 0 2^2000, SORT l DESC STORE m, SORT l BY * LIMIT 0 1, SORT l BY nosort, FLUSHALL
SADD s 0..1999 x^900, SRANDMEMBER s 5, SRANDMEMBER s -5, SPOP s 3, SISMEMBER s x^900, SSCAN s 0
SINTERCARD 2 s s, SUNIONSTORE t s s, SDIFF s t, ZUNIONSTORE z 2 s t, ZRANDMEMBER z 3, DEL s t
ZRANGEBYLEX z [5 + LIMIT 0 3, ZADD z 1.0^90 x^900, ZINTERCARD 2 z z, ZINTERCARD 2 z z LIMIT 3
ZREMRANGEBYRANK z 5 -5, SUNION 0..1999
MSET 0..1999, KEYS 1?, KEYS [1-3]*99*, SCAN 0 COUNT 50 MATCH *1, RANDOMKEY, FLUSHALL
HSET h 0..399, HEXPIRE h 9 FIELDS 2 0 2, HSET h 0 1, HINCRBYFLOAT h 2 0.5, HDEL h 2, COPY h i
HPEXPIRE h 2 FIELDS 300 100..399
wait 2
HLEN h, HGETALL h, HSET h 398 2, HINCRBY h 396 1, HRANDFIELD h -3
GEOADD g 1 1 a 1.1 1 b 1 1.1 c, GEOSEARCH g FROMMEMBER a BYBOX 99 99 km ASC WITHCOORD WITHDIST
GEOSEARCHSTORE o g FROMLONLAT 1 1 BYRADIUS 99 km DESC COUNT 2, GEOPOS g a b, FLUSHALL
"""

LUA = r"""
return {redis.call('QUORATE.TOKEN'), redis.call('QUORATE.CLOCK'), redis.acl_check_cmd('GET', 'a')}
return redis.pcall('BLPOP', 'none', 0)
local function f(...) return arg.n end return f(1, 2)
return cjson.encode(cjson.decode('["\\n\\u00e9' .. ('x'):rep(300) .. '",0.5,{"a":[1,2]}]'))
return {cmsgpack.unpack(cmsgpack.pack({2^40, 300, 0.1, ('x'):rep(300), {a = 1}}))}
local t = '' for i = 1, 20 do t = t .. string.char(i, 192) end cmsgpack.unpack('\222\0\20' .. t)
local t = {} for i = 1, 1e9 do t[i] = ('x'):rep(1e5) .. i end
"""


def expand(call):
    """Returns the words: `1..9` are numbers, `x^9` is repeated, and `~` in a word is a space."""
    words = []
    for word in call.split():
        if numbers := re.fullmatch(r"(\d+)\.\.(\d+)", word):
            words += range(int(numbers[1]), int(numbers[2]) + 1)
        else:
            repeated = re.sub(r"([a-z]+|\d)\^(\d+)", lambda found: found[1] * int(found[2]), word)
            words.append(repeated if word == "~" else repeated.replace("~", " "))
    return words
