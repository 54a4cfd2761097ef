"""Compares runs with and without the C, on generated scripts with tight limits.

`python -m tests.kv.lua.script_twins COUNT [SEED]` runs the comparison alone.
"""

import re
import sys
from random import Random

from tests.kv.lua.codec_twins import ONLY_LUA, WITH_C
from tests.kv.lua.host import EchoHost

from quorate.kv.lua.host import LimitError
from quorate.protocol.replies import OK, ErrorReply, Shape, Shaped, SimpleString

_REPLIES = {
    "ok": OK,
    "status": SimpleString("fine"),
    "none": None,
    "count": 2**62,
    "double": 0.1,
    "bad": ErrorReply("ERR", "no"),
    "empty": [],
    "few": [b"1", None, b"x" * 31],
    "mixed": [1, [b"a", []], b"y" * 40, None, OK],
    "map": Shaped(Shape.MAP, [b"a", b"1"]),
    "many": [b"%d" % number for number in range(70)],
    "large": b"z" * 70_000,
    "stop": LimitError("no room"),
}
_START = """local a, b, t, out = 1, '2', {1, 'x', k = 3}, {}
local function show(...)
  for i = 1, math.min(select('#', ...), 3) do out[#out % 50 + 1] = tostring((select(i, ...))) end
  return ...
end
"""
# Each `$NAME` becomes one of the choices, which bars separate. Deep down only the first are taken.
_GRAMMAR = {
    "NUMBER": """1 | 0 | 2 | 7 | (-1) | (-13) | 0.5 | 129.95 | 0.001 | (-1 / math.huge) | (0/0)
        | (1/0) | 1e14 | 99999999999999 | (2^31) | (2^53) | (2^53 - 1) | (-2^63) | 1e20 | 5e-324""",
    "TEXT": r"""'' | 'k' | '12' | '007' | ' 1e2 ' | '0x10' | '0.0' | '1\0' | '9007199254740993'
        | '__index' | '[1,{"a":0.25}]' | ('w'):rep(29) | ARGV[1] | ARGV[2] | ARGV[3] | KEYS[1]""",
    "WORD": "$NUMBER | $TEXT | a | b",
    "TABLE": """t | t | ARGV | math | {$VALUE, $VALUE, x = $VALUE} | {$CALL} | {1, nil, 3}
        | setmetatable({}, {$EVENT = $FUNCTION}) | setmetatable({{}, {}}, {__mode = 'v'})""",
    "EVENT": "__index | __newindex | __call | __concat | __add | __mod | __tostring",
    "VALUE": """$WORD | $WORD | $WORD | $TABLE | $CALL | $CALL | $FUNCTION | nil | false
        | ($VALUE $OPERATOR $VALUE) | ($WORD .. $WORD) | ($WORD .. $VALUE .. $WORD .. $WORD)
        | ($NUMBER % $WORD) | ($TABLE)[$WORD] | #$TABLE | (not $VALUE) | cjson.null""",
    "OPERATOR": ".. | + | / | % | < | == | and | or",
    "FUNCTION": """$TWIN | $TWIN | $TWIN | pcall | error | tostring | unpack | show | $TABLE
        | function(a, b) $STATEMENT return $VALUE end | coroutine.wrap(function() $BLOCK end)
        | function(a, b, c, ...) $STATEMENT return $VALUE, show(...) end
        | function(a, ...) a, arg = nil local b; $STATEMENT return -a, b end""",
    "TWIN": """tonumber | math.floor | math.ceil | math.min | math.max | table.insert | redis.call
        | redis.pcall | (ipairs(t)) | cjson.encode | cjson.decode | cmsgpack.pack
        | cmsgpack.unpack""",
    "CALL": """tonumber($WORD) | ($FUNCTION)($VALUE) | ($FUNCTION)($VALUE, $VALUE) | ($TWIN)()
        | ($TWIN)($WORD) | ($TWIN)($NUMBER, $NUMBER) | ($TWIN)($TABLE, $WORD)
        | pcall($FUNCTION, $VALUE) | redis.call($COMMAND) | redis.pcall($COMMAND, $WORD, $VALUE)
        | redis.call('echo', $WORD, $WORD) | redis.call('echo', unpack(ARGV))
        | cjson.decode(cjson.encode($VALUE)) | cmsgpack.unpack(cmsgpack.pack($VALUE))
        | string.gsub('a1', '.', $FUNCTION) | table.sort({3, 1}, $FUNCTION)""",
    "COMMAND": " | ".join(f"'{name}'" for name in _REPLIES),
    "STATEMENT": """a = $VALUE; | b = $WORD .. $WORD; | show($VALUE); | show($CALL); | $CALL;
        | t[$VALUE] = $VALUE; | ($TABLE).k = $VALUE; | table.insert($TABLE, $VALUE);
        | local a, b = $CALL; | if $VALUE then $BLOCK else $STATEMENT end;
        | for a = 1, 9 do b = ARGV[2] .. a; $BLOCK end; | for a, b in ipairs($TABLE) do $BLOCK end;
        | for _ in pairs($TABLE) do if $VALUE then break end end; | redis.setresp(3);
        | repeat $STATEMENT until not $VALUE or true;""",
    "TRIED": "show(pcall(function() $STATEMENT end));",
    "BLOCK": "$TRIED | $STATEMENT | $TRIED $BLOCK",
}
_CHOICES = {name: [each.strip() for each in text.split("|")] for name, text in _GRAMMAR.items()}
_SCRIPT = "for _ = 1, 8 do $TRIED\n$TRIED\n$TRIED\n$TRIED\n$TRIED end $BLOCK return {out, $VALUE}"
_WORDS = (b"", b"5", b"-1.5", b"\0\xff", b"x" * 31, b"x" * 32, b"1" * 900, b"x" * 9000)


def _expand(text, random, depth=0):
    def choose(name):
        choices = _CHOICES[name[1]]
        is_deep = depth > 5 and name[1] not in {"NUMBER", "TEXT", "WORD", "TWIN"}
        return _expand(choices[0] if is_deep else random.choice(choices), random, depth + 1)

    return re.sub(r"\$(\w+)", choose, text)


def generate(count, seed):
    """Yields scripts, each with its keys and arguments."""
    random = Random(seed)
    for _ in range(count):
        keys = random.choices(_WORDS, k=random.randrange(4))
        arguments = random.choices(_WORDS, k=3) + [b"w"] * random.choice([0, 0, 0, 2, 70, 300])
        yield (_START + _expand(_SCRIPT, random)).encode(), keys, arguments


def outcome(sandbox, script, keys, arguments, **limits):
    """Returns the work, the reply or the limit that was met, and the commands."""
    host = EchoHost(**_REPLIES)
    for name, limit in limits.items():
        setattr(host, name, limit)
    try:
        reply = sandbox.run_script(script, b"sha", keys, arguments, host)
    except LimitError as error:
        reply = str(error)
    return host.steps, reply, host.calls


def compare(*call, **limits):
    expected = outcome(ONLY_LUA, *call, **limits)
    assert outcome(WITH_C, *call, **limits) == expected, (call[0], limits)
    return expected


def compare_scripts(count, seed):
    random = Random(seed)
    for call in generate(count, seed):
        # With little memory, each checkpoint has a survey.
        max_bytes = random.choice([20_000, 50_000, 100_000, 10**7])
        steps = compare(*call, max_bytes=max_bytes)[0]
        for max_steps in (steps, steps - 1, random.randrange(steps + 1)):
            compare(*call, max_bytes=max_bytes, max_steps=max_steps)


if __name__ == "__main__":
    compare_scripts(int(sys.argv[1]), "".join(sys.argv[2:]))
