"""The commands of Redis 7.2 that Quorate does not have; docs/redis.md says why.

Rules may name them, so that users can be copied from a Redis.
"""

_COMMANDS = """
asking bgrewriteaof blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin cluster dump eval
eval_ro evalsha evalsha_ro failover fcall fcall_ro function geoadd geodist geohash geopos georadius
georadius_ro georadiusbymember georadiusbymember_ro geosearch geosearchstore hgetall hincrby
hincrbyfloat hkeys hmset hrandfield hscan hsetnx hstrlen hvals latency lindex linsert llen lmove
lmpop lolwut lpop lpos lpush lpushx lrange lrem lset ltrim migrate module monitor pfadd pfcount
pfdebug pfmerge pfselftest psubscribe psync publish pubsub punsubscribe readonly readwrite replconf
replicaof restore restore-asking rpop rpoplpush rpush rpushx sadd save scard script sdiff sdiffstore
shutdown sinter sintercard sinterstore sismember slaveof slowlog smembers smismember smove sort
sort_ro spop spublish srandmember srem sscan ssubscribe subscribe sunion sunionstore sunsubscribe
sync unsubscribe waitaof xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread
xreadgroup xrevrange xsetid xtrim zadd zcard zcount zdiff zdiffstore zincrby zinter zintercard
zinterstore zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore
zrangestore zrank zrem zremrangebylex zremrangebyrank zremrangebyscore zrevrange zrevrangebylex
zrevrangebyscore zrevrank zscan zscore zunion zunionstore
"""
_SUBCOMMANDS = """
client|caching client|getredir client|pause client|tracking client|trackinginfo client|unblock
command|getkeys command|getkeysandflags command|list memory|doctor memory|malloc-stats memory|purge
memory|stats
"""

MISSING_COMMANDS = frozenset(_COMMANDS.split())
MISSING_SUBCOMMANDS = frozenset(_SUBCOMMANDS.split())
BLOCKING_COMMANDS = frozenset(
    name.upper().encode() for name in MISSING_COMMANDS if name.startswith(("bl", "br", "bz"))
)
"""Without its first letter, each is a command that does not wait."""
