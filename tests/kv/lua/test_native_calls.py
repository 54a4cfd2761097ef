"""The C of `redis.call` against lupa: equal words, replies, work and memory."""

import sys
from random import Random

import pytest
from tests.kv.lua.codec_twins import WITH_C, compare
from tests.kv.lua.host import EchoHost, run
from tests.kv.lua.library_calls import any_number, literal

from quorate.kv.lua.native.loading import HAS_NATIVE, REASON_FOR_NO_NATIVE
from quorate.protocol.replies import OK, ErrorReply, Shape, Shaped, SimpleString

pytestmark = pytest.mark.skipif(not HAS_NATIVE, reason=f"needs the C: {REASON_FOR_NO_NATIVE}")

_ODD_WORDS = ("nil", "true", "{}", "cjson.null", "0/0", "-1/math.huge", "2^53", "1 - 2^53")
_PLAIN_REPLIES = (None, True, OK, SimpleString("PONG"), ErrorReply("ERR", "no"), 0, -(2**63), 0.1)


def any_text(random):
    return random.randbytes(1) * random.choice([0, 1, 5, 31, 32, 500, 4096, 4097, 70_000])


def any_word(random):
    if random.random() < 0.03:
        return random.choice(_ODD_WORDS)
    return literal(random.choice([any_text(random)[:40], any_number(random), 7]))


def any_reply(random, depth=0):
    kind = random.randrange(2 if depth > 1 else 4)
    if kind < 2:
        return any_text(random) if kind else random.choice(_PLAIN_REPLIES)
    if random.random() < 0.2:
        return [b"x"] * random.choice([63, 64, 65])
    items = [any_reply(random, depth + 1) for _ in range(random.randrange(4))]
    return items if kind == 2 else Shaped(Shape.MAP, [b"a", 1, b"b", items])


@pytest.mark.parametrize("count", [15, pytest.param(1000, marks=pytest.mark.soak)])
def test_generated_calls(count):
    for seed in range(count):
        random = Random(seed)
        words = [any_word(random) for _ in range(random.choice([0, 1, 2, 3, 8, 70, 71]))]
        call = f"redis.{random.choice(['call', 'pcall'])}({', '.join(['ARGV[1]', *words])})"
        script = f"""redis.setresp({random.choice([2, 2, 3])})
            for _ = 1, 7 do pcall(function() {call} end) end return {call}"""
        replies, calls = {b"x": any_reply(random)}, []
        _, steps = compare(script, b"x", replies=replies, calls=calls)
        assert calls[: len(calls) // 2] == calls[len(calls) // 2 :], seed
        for limit in (steps, steps - 1, random.randrange(steps)):
            compare(script, b"x", replies=replies, max_steps=limit)


@pytest.mark.parametrize(
    "body",
    [
        "call('ok')",
        "call('nested')",
        "local list = {call('large')}",
        "for _ in function() call('ok') end do end",
        "for _ in function() return call('ok') end do for _ = 1, 50000 do end break end",
        "local text = joined .. " + "1 .. " * 70 + "joined",
        "('echo'):gsub('.+', call)",
    ],
    ids=["call", "tables", "constructor", "end of a loop", "body of a loop", "concat", "library"],
)
def test_what_a_call_leaves_in_registers_is_not_counted(body):
    """The frame is wide, so it covers those of the calls. Surveys are frequent at this limit."""
    script = f"""local function call(name) return redis.call(name{", 1" * 30}) end
        local joined = setmetatable({{}}, {{__concat = function() call('ok') return 1 end}})
        for i = 1, 3 do (function()
          {body} for _ = 1, 50000 do end
          local {",".join("a" * 100)}
        end)() end"""
    replies = {b"ok": OK, b"nested": [[b"y" * 900], [b"z"]], b"large": b"x" * 70_000}
    assert compare(script, replies=replies, max_bytes=100_000)[0] is None


@pytest.mark.long
@pytest.mark.parametrize("words", ["'ok'", "'large'", "'ok', 1e18"])
def test_stacks_overflow_at_one_depth(words):
    replies = {b"ok": OK, b"large": b"x" * 70_000}
    for inner, first in (("pcall(nest, depth - 1)", 193), ("nest(depth - 1)", 16_374)):
        script = f"""local function nest(depth)
              if depth == 0 then return (redis.call({words})) end
              return ({inner})
            end
            return (pcall(nest, tonumber(ARGV[1])))"""
        calls = []
        for depth in range(first, first + 8):
            compare(script, b"%d" % depth, replies=replies, calls=calls)
        assert 0 < len(calls) < 2 * 8


def test_no_reference_is_kept_or_lost():
    short, long, error = b"x" * 50, b"x" * 5000, KeyError()
    host = EchoHost(short=short, long=long, bug=error)

    def count_references():
        with pytest.raises(KeyError):
            run(
                "redis.call('short') redis.call('long') redis.call('bug')",
                host=host,
                sandbox=WITH_C,
            )
        return sys.getrefcount(short), sys.getrefcount(long)

    assert count_references() == count_references() == count_references()
