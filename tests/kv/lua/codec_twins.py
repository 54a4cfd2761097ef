"""Compares the C of `cjson` and `cmsgpack` with their Lua, on generated and damaged documents.

`python -m tests.kv.lua.codec_twins COUNT [SEED]` runs the comparison alone.
"""

import json
import sys
from random import Random

import msgspec
from tests.kv.lua.host import EchoHost, run
from tests.kv.lua.library_calls import any_number, document

from quorate.kv.lua.host import LEVEL_8, LimitError
from quorate.kv.lua.sandbox import Sandbox

WITH_C, ONLY_LUA = Sandbox(LEVEL_8, uses_native=True), Sandbox(LEVEL_8, uses_native=False)

# A step has 8 units, so 16 calls show a difference of half a unit. Where new keys go shows the
# layout of a table.
ROUND_TRIP = """
local function show(value, out)
  if type(value) == 'number' then value = string.format('%.17g', value) end
  if type(value) ~= 'table' then out[#out + 1] = tostring(value) return out end
  value[20], value.new, value[#value + 1] = 1, 2, 3
  for key, inner in pairs(value) do show(inner, show(key, out)) end
  return out
end
local read = ARGV[1] == 'json' and cjson.decode or cmsgpack.unpack
local out, is_valid, value = {}
for _ = 1, 16 do
  is_valid, value = pcall(read, ARGV[2])
  out = {select(2, pcall(cjson.encode, value)), cmsgpack.pack(value, is_valid)}
end
return show(value, out)
"""
_JSON_PIECES = (
    *(bytes([code]) for code in b'"\\,:{}[]019.eE+-xu \t\n\0\xff'),
    *(b"\\u", b"\\ud83d", b"\\uDE00", b"\\u07fF", b"\\u0800", b"\\u0080", b"\\uffff", b"\\b\\f\\r"),
    *(b"true", b"null", b"nan", b"9" * 15, b'"a":1,', b"[" * 30),
)
_MSGPACK_PIECES = (*(bytes([code]) for code in range(256)), b"\x91" * 15, b"\xc0" * 4, b"\xff" * 8)


def outcome(sandbox, script, *arguments, **limits):
    """Returns the reply or the limit that was met, and the work."""
    host = EchoHost()
    host.max_steps *= 10
    for name, limit in limits.items():
        setattr(host, name, limit)
    try:
        return run(script, *arguments, host=host, sandbox=sandbox), host.steps
    except LimitError as error:
        return str(error), host.steps


def compare(script, *arguments, **limits):
    """Returns the outcome, which must be the same with and without C."""
    expected = outcome(ONLY_LUA, script, *arguments, **limits)
    assert outcome(WITH_C, script, *arguments, **limits) == expected, (arguments, limits)
    return expected


def _damaged(random, data, pieces):
    for _ in range(random.choice([0, 0, 1, 1, 3])):
        at = random.randrange(len(data) + 1)
        rest = random.choice([data[at:], data[at:], data[at + 1 :], data[at + 1 :], b""])
        data = data[:at] + random.choice([b"", *random.choices(pieces, k=3)]) + rest
    return data


def compare_documents(count, seed):
    random = Random(seed)
    for _ in range(count):
        value = random.choice([document(random), [any_number(random), document(random, 1)]])
        text = json.dumps(
            value, indent=random.choice([None, 1]), ensure_ascii=random.random() < 0.5
        )
        compare(ROUND_TRIP, b"json", _damaged(random, text.encode(), _JSON_PIECES))
        data = msgspec.msgpack.encode(value)
        compare(ROUND_TRIP, b"msgpack", _damaged(random, data, _MSGPACK_PIECES))


if __name__ == "__main__":
    compare_documents(int(sys.argv[1]), "".join(sys.argv[2:]))
