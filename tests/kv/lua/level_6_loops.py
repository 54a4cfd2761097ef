"""Loops on every part of the sandbox, with the most rounds that level 6 allows them.

The numbers were found with release 0.2.0, so they never change.
"""

LOOPS = {
    "x = i + 1": 188072,
    "t[i % 50] = {i, k = 'a' .. i}": 7537,
    "t[-i] = 1 t[100 - i] = nil": 9047,
    "table.insert(t, i) if i % 3 == 0 then table.remove(t, 1) end": 2135,
    "x = (function(...) return select('#', ...), ... end)(unpack({1, 2, 3}))": 8330,
    "x = pcall(error, 'x') or coroutine.wrap(function() return 1 end)()": 1214,
    "x = (('x'):rep(40) .. i):upper():reverse():sub(2):gsub('(X)X', '%1')": 359,
    "x = string.format('%5d %s', i, table.concat({i, 'a'}, ','))": 2379,
    "x = cjson.decode(cjson.encode({i, {a = 'b/c', d = ('e'):rep(40)}}))": 1053,
    "x = cmsgpack.unpack(cmsgpack.pack({i, ('e'):rep(40)}))": 2236,
    "x = struct.unpack('Is', struct.pack('Is', i, 'a'))": 1914,
    "table.sort({3, i, 1}) x = bit.bxor(i, 5) + math.floor(i ^ 2)": 5539,
    "x = loadstring('return ...')(i)": 454,
    "redis.call('SET', i, ('v'):rep(40) .. i) x = redis.call('MGET', i, 'none')": 747,
    "redis.call('ZADD', 'z', i, i) x = redis.call('ZSCORE', 'z', i) or redis.call('GET', 0)": 416,
    "redis.pcall('HSET', 'h', i) x = redis.call('GET', 'none')": 1166,
    "t[i] = {ok = 'a'} x = t": 5241,
}


def script_of(body):
    return f"local t, x = {{}} for i = 1, tonumber(ARGV[1]) do {body} end return x"
