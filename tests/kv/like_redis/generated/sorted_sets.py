"""Commands on sorted sets that answer exactly as Redis does.

Left out, because the reply of Redis depends on its encoding: a stored score of -0, ranges of
members with different scores, and negative offsets. Scores have few binary digits, so that Redis
writes their sums with the fewest decimal ones.
"""

from hypothesis import strategies as st
from tests.kv.comparison import call, keys


def _of(*words):
    return st.sampled_from(words)


def _some(strategy, least=0, most=3):
    return st.lists(strategy, min_size=least, max_size=most)


def _mostly(right, *wrong):
    return st.integers(0, 11).flatmap(lambda number: _of(*wrong) if number == 7 else right)


def _maybe(*parts):
    return st.just(()) | call(*parts)


_members = _of(b"a", b"b", b"", b"a\0", b"\xff", b"1", b"2", b"20", b"130", b"x" * 1100)
_scores = _mostly(
    _of(0, 1, 2, -1, 1.5, -0.25, "1e2", "0x10", "inf", "-inf"), "nan", "", "1e999", "nx"
)
_ranks = _mostly(_of(0, -1, 1, 2, -2, -5, 31, 100, -130, 2**63 - 1, -(2**63)), "x", "1.0")
_counts = _mostly(_of(1, 2, 0, 5, 40, 2**63 - 1), -1, "x")
_by_score = _mostly(
    _of("-inf", "+inf", "(inf", "(-inf", 0, "(0", "-0", 1, "(1", 1.5, 2, "(2", -1),
    *("", "(", " 1", " ", "1 ", "1e999", "1e-999", "nan", "[1", "((1"),
)
_by_bytes = _mostly(_of("-", "+", "[a", "(a", "[", "(", "[2", "(2", "[a\0", "(b"), "", "a", "+a")
_ends = _of("-", "+")
_limit = _maybe("LIMIT", _mostly(_of(0, 1, 2, 50), "x"), _ranks)
_with_scores = _maybe("withscores")
_reversed = _maybe("REV")
_surplus = _mostly(st.just(()), "x", "LIMIT", "WITHSCORES", "WEIGHTS", ("LIMIT", 1, -1))
_sizes = _of(3, 31, 33, 127, 140)
_many = _sizes.map(lambda size: [(number % 7 - 2, number) for number in range(size)])
_inputs = _mostly(
    _some(keys, 1).map(lambda chosen: (len(chosen), chosen)),
    *((0, "a"), (-1, "a"), ("x", "a"), (99, "a"), (1, "a", "b")),
)
_aggregate = _maybe("AGGREGATE", _mostly(_of("SUM", "min", "MAX"), "x"))


def _weighted(weights):
    def with_weights(chosen):
        return call(
            st.just((len(chosen), chosen)), "WEIGHTS", _some(weights, len(chosen), len(chosen))
        )

    return call(_inputs | _some(keys, 1).flatmap(with_weights), _aggregate)


def _lexical(key, bounds):
    return st.one_of(
        call(_of("ZLEXCOUNT", "ZREMRANGEBYLEX"), key, bounds, bounds),
        call(_of("ZRANGEBYLEX", "ZREVRANGEBYLEX"), key, bounds, bounds, _limit, _surplus),
        call(_range, key, bounds, bounds, "BYLEX", _reversed, _limit, _surplus),
    )


_range = call("ZRANGE") | call("ZRANGESTORE", keys)
additions = call("ZADD", keys, _some(call(_scores, _members), 1, 5) | _many)
equal_scores = call(
    "ZADD",
    "equal-scores",
    (_some(_members, 1, 8) | _sizes.map(range)).map(
        lambda members: [(0, each) for each in members]
    ),
)

commands = st.one_of(
    additions,
    equal_scores,
    call(
        "ZADD",
        keys,
        _some(_of("NX", "xx", "GT", "LT", "CH", "INCR")),
        _some(call(_scores, _members), 1),
        _surplus,
    ),
    call("ZADD", keys, _of("NX", "XX", "GT", "LT"), _of("CH", "INCR"), _scores, _members),
    call("ZINCRBY", keys, _scores, _members),
    call(_of("ZREM", "ZMSCORE"), keys, _some(_members)),
    call("ZCARD", keys),
    call("ZRANDMEMBER", keys, _of(0, "x"), _with_scores, _surplus),
    call("ZSCAN", keys, _of(0, "x"), "MATCH", "none", "COUNT", _of(1000, 0), _surplus),
    call("ZSCORE", keys, _members),
    call(_of("ZRANK", "ZREVRANK"), keys, _members, _maybe("WITHSCORE"), _surplus),
    call(_range | _of("ZREVRANGE"), keys, _ranks, _ranks, _reversed, _with_scores, _surplus),
    call(_range, keys, _by_score, _by_score, "byscore", _reversed, _limit, _with_scores),
    call(
        _range | _of("ZREVRANGE", "ZRANGEBYSCORE"),
        keys,
        "0",
        "1",
        _some(_of("REV", "BYSCORE", "BYLEX", "BYRANK") | _limit),
    ),
    call(
        _of("ZRANGEBYSCORE", "ZREVRANGEBYSCORE"), keys, _by_score, _by_score, _with_scores, _limit
    ),
    call(_of("ZCOUNT", "ZREMRANGEBYSCORE"), keys, _by_score, _by_score),
    call("ZREMRANGEBYRANK", keys, _ranks, _ranks),
    _lexical(keys, _ends),
    _lexical("equal-scores", _by_bytes),
    call(_of("ZPOPMIN", "ZPOPMAX"), keys, _maybe(_counts), _surplus),
    call("ZMPOP", _inputs, _mostly(_of("MIN", "max"), "x"), _maybe("COUNT", _counts), _surplus),
    call(_of("ZUNION", "ZINTER"), _weighted(_scores), _with_scores, _surplus),
    call(_of("ZUNIONSTORE", "ZINTERSTORE"), keys, _weighted(_of(1, 2, 0.5, "inf")), _surplus),
    call("ZDIFF", _inputs, _with_scores, _surplus),
    call("ZDIFFSTORE", keys, _inputs, _surplus),
    call("ZINTERCARD", _inputs, _maybe("LIMIT", _counts), _surplus),
)
