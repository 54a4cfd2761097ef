"""Generates calls of the library functions, as Lua source, with ordinary and hostile arguments."""

import json
import math
import struct

import msgspec


def literal(value):
    """Returns Lua source. Zeros are calculated, because Lua has one constant for both."""
    if isinstance(value, str):
        value = value.encode()
    if isinstance(value, bytes):
        return '"' + "".join(_BYTES[code] for code in value) + '"'
    if isinstance(value, list):
        return "{" + ",".join(map(literal, value)) + "}"
    if isinstance(value, dict):
        return "{" + ",".join(f"[{literal(key)}]={literal(value[key])}" for key in value) + "}"
    return _SPECIAL.get(repr(value), repr(value))


_BYTES = [
    chr(code) if 32 <= code < 127 and code not in b'"\\' else f"\\{code:03}" for code in range(256)
]
_SPECIAL = {
    "None": "nil",
    "True": "true",
    "False": "false",
    "-0.0": "-1/math.huge",
    "inf": "math.huge",
    "-inf": "-math.huge",
    "nan": "math.abs(0/0)",
}
_EDGES = [0.0, 0.5, 1.0, 1.5, 2.5, 1e-5, 1e-40, 5e-324, 3.4028235e38, 1e100, 1.7e308, math.inf]
_ODD = ["nil", "true", "false", "{}", "type", "cjson.null", '""', '"x"', '"2"', '" 0x3 "', "1.5"]


def one_of(*choices):
    """Takes source texts and other generators."""

    def draw(random):
        choice = random.choice(choices)
        return choice if isinstance(choice, str) else choice(random)

    return draw


def made_of(pieces, most):
    """Generates strings from pieces between bars."""
    pieces = pieces.encode("latin-1").split(b"|")
    return lambda random: literal(b"".join(random.choices(pieces, k=random.randint(0, most))))


def several(generator, most):
    return lambda random: ",".join(generator(random) for _ in range(random.randint(1, most)))


def list_of(generator, most):
    return lambda random: "{" + several(generator, most)(random) + "}"


def any_number(random):
    size = random.choice([
        random.choice(_EDGES),
        random.randrange(300),
        2 ** random.choice([5, 7, 8, 15, 16, 31, 32, 53, 63, 64]) + random.randint(-1, 1),
        random.getrandbits(random.randint(1, 64)),
        random.random() * 10 ** random.randint(-3, 3),
        struct.unpack("d", struct.pack("Q", random.randrange(0x7FF << 52)))[0],
    ])  # fmt: skip
    return float(size) * random.choice([1, 1, -1])


def number(random):
    return literal(any_number(random))


def small(random):
    return str(random.randint(-4, 12))


def document(random, depth=0):
    kind = random.randrange(6 if depth < 3 else 4)
    if kind == 0:
        return random.choice([None, True, False, "x" * random.choice([31, 32, 255, 256])])
    if kind == 1:
        return any_number(random)
    if kind == 2:
        return random.getrandbits(random.randint(1, 63)) * random.choice([1, -1])
    if kind == 3:
        return "".join(random.choices('ab"\\/\n\0\x1f\x7f]^ é€😀', k=random.randrange(5)))
    size = random.choice([0, 1, 2, 3, 4 if depth else 17])
    values = [document(random, depth + 1) for _ in range(size)]
    keys = [*"abcdefg", "", 'x"y', 1, 2, 3, 11, 0, -1, 1.5]
    return values if kind == 4 else {random.choice(keys): value for value in values}


def _damaged(random, data, replacements):
    at = random.randrange(len(data))
    changed = data[:at] + bytes([random.choice(replacements)]) + data[at + random.randrange(2) :]
    return literal(random.choice([data, data, data[:at], changed]))


def _json(random):
    options = {"indent": random.choice([None, 1]), "ensure_ascii": random.random() < 0.5}
    options["separators"] = random.choice([(",", ":"), (" , ", " : ")])
    return _damaged(random, json.dumps(document(random), **options).encode(), b'"\\,:{}[]0e \0')


def _packed(random):
    parts = [msgspec.msgpack.encode(document(random)) for _ in range(random.randint(1, 3))]
    return _damaged(random, b"".join(parts), range(0xC0, 0xE0))


def _directive(random):
    flags = "".join(random.choices("-+ #0", k=random.choice([0, 0, 1, 2, 3])))
    size = random.choice(["", "", "1", "8", "30"]) + random.choice(["", "", ".", ".3", ".20"])
    return literal(f"<%{flags}{size}{random.choice('cdiouxXeEfgGqs')}>")


def _noise(random):
    return literal(random.randbytes(random.randrange(60)))


_NUMBER = one_of(*[number] * 15, *[small] * 4, literal(math.nan))
_INDEX = one_of(small, small, small, _NUMBER)
_TEXT = one_of(*[made_of("a|a|b|ab|A|1|0| |(|)|.|-|]|^|%|\0|\n|\xe9", 14)] * 5, _noise)
_PATTERN = one_of(
    made_of("a|b|.|%a|%d|%W|(|)|()|*|+|-|?|^|$|[|]|[^|%|%1|%2|%0|%b|%f|\0|a-z", 6),
    made_of("a|.-|.*|(.)|(%w+)|(a*)|b?|%s*|()|%1|%b()|%baa|%f[%w]|%f[%z]|[^a]+|[]%d-]|[ -1]-|$", 4),
    lambda random: literal(random.choice(["%_", "[%_]+", "^[^%_]"]).replace("_", _class(random))),
)
_REPLACEMENT = one_of(
    *[made_of("x|%0|%1|%2|%%|%|%y", 3)] * 3,
    "{a='A', b=false, [1]=1.5, A={}}",
    "function(a, b) return b or a == 'b' end",
    "function(a) return (string.gsub(a, '(.)', '%1%1')) end",
)
_LIST = one_of(
    *(list_of(small, 20), list_of(made_of("a|b|c", 3), 8), list_of(one_of(small, *_ODD), 5)),
    *("{}", "{1, a=2, [7.5]=3}", "setmetatable({3, nil, 1}, {__index=error, __newindex=error})"),
)
_ORDER = one_of("nil", "function(a, b) return #tostring(a) < #tostring(b) end", "type", "rawequal")
_VISIT = one_of("function(k, v) if v == 3 then return k end end", "rawequal")
_LAYOUT = made_of("b|B|h|H|i|I|l|L|T|f|d|x|s|c|c0 |Bc0 |c3 |i3|I7|I12|I0|<|>|>|!|!4| |!3|i33|y", 4)
_VALUE = one_of(
    *[lambda random: literal(document(random))] * 9,
    one_of("{[20]=1}", "{[10]=1}", "{[true]=1}", "{type}", "{[math.huge]=1}", "{" * 18 + "}" * 18),
)
_TOKENS = made_of(
    '[|]|{|}|,|:|"|"a"| |-|+|.|0|1|e|E5|0x|f|p|inf|Infinity|nan|(|)|null|true|fals|\\|\0', 5
)
_ESCAPES = made_of('"|"|\\u|\\ud83d|\\ude00|00e9|\\n|\\|x', 5)
_SETTING = one_of("true", "false", '"on"', '"off"', '"null"', small, _NUMBER)


def _class(random):
    return random.choice("acdlpsuwxzgACDLPSUWXZ.")


ELEMENTARY = (
    *("exp", "log", "log10", "pow", "sinh", "cosh", "tanh"),
    *("sin", "cos", "tan", "asin", "acos", "atan", "atan2"),
)

_GROUPS = {
    "string: len lower upper reverse": [_TEXT],
    "string: sub byte": [_TEXT, _INDEX, _INDEX],
    "string: char": [several(_INDEX, 3)],
    "string: rep": [_TEXT, one_of(small, "2^32+2", "math.huge", "2^31")],
    "string: find match": [_TEXT, _PATTERN, one_of("nil", _INDEX), one_of("nil", "false", "1")],
    "string: gmatch gfind": [_TEXT, _PATTERN],
    "string: gsub": [_TEXT, _PATTERN, _REPLACEMENT, one_of("nil", "nil", _INDEX)],
    "string: format": [
        one_of(_directive, _directive, made_of("%|%|%s|%d|%%|---|0|12|.|s|y|\0", 5)),
        several(one_of(_NUMBER, _NUMBER, _TEXT, literal("a\0" * 50)), 3),
    ],
    "table: concat": [_LIST, _TEXT, one_of("nil", _INDEX), one_of("nil", _INDEX)],
    "table: insert": [_LIST, several(small, 3)],
    "table: remove getn setn maxn": [_LIST, _INDEX],
    "table: sort": [_LIST, _ORDER],
    "table: foreach foreachi": [_LIST, _VISIT],
    "math: abs ceil floor modf sqrt deg rad frexp randomseed": [_NUMBER],
    "math: fmod mod ldexp " + " ".join(ELEMENTARY): [_NUMBER, _NUMBER],
    "math: min max random": [several(_NUMBER, 3)],
    "bit: tobit bnot bswap band bor bxor": [several(_NUMBER, 4)],
    "bit: lshift rshift arshift rol ror": [_NUMBER, _NUMBER],
    "bit: tohex": [_NUMBER, small],
    "struct: pack": [_LAYOUT, number, several(one_of(number, number, _TEXT), 4)],
    "struct: unpack": [_LAYOUT, _noise, one_of("nil", "nil", "0", "2", "7.5", "-20", "1e9")],
    "struct: size": [one_of(_LAYOUT, made_of("c|i|!|99999|?", 4))],
    "cjson: encode": [_VALUE],
    "cjson: decode": [one_of(_json, _json, _TOKENS, _TOKENS, _ESCAPES)],
    "cjson: encode_sparse_array": [several(_SETTING, 4)],
    "cjson: encode_max_depth decode_max_depth encode_number_precision": [several(_SETTING, 2)],
    "cjson: encode_keep_buffer encode_invalid_numbers decode_invalid_numbers": [_SETTING],
    "cmsgpack: pack": [several(_VALUE, 2)],
    "cmsgpack: unpack unpack_one unpack_limit": [_packed, _INDEX, one_of("nil", _INDEX)],
}
SIGNATURES = {
    f"{group.split(':')[0]}.{name}": signature
    for group, signature in _GROUPS.items()
    for name in group.split()[1:]
}
_JSON_SETTINGS = one_of(
    *("encode_keep_buffer()", "encode_sparse_array(true, 1, 1)", "encode_sparse_array(false, 0)"),
    *("encode_max_depth(2)", "decode_max_depth(2)", "encode_number_precision(3)"),
    *("encode_invalid_numbers(true)", "encode_invalid_numbers('null')"),
    *["decode_invalid_numbers(false)"] * 2,
)


def generate(name, random):
    """Returns statements that call a function and return all that it has done."""
    values = [
        random.choice(_ODD) if random.random() < 0.04 else generator(random)
        for generator in SIGNATURES[name]
    ]
    if random.random() < 0.1:
        del values[random.randrange(len(values)) :]
    call = f"{name}({','.join(values)})"
    if name.startswith("table.") and values:
        return f"local t = {values[0]} return t, {name}({','.join(['t', *values[1:]])})"
    if name in {"string.gmatch", "string.gfind"}:
        return f"local t = {{}} for a, b in {call} do t[#t + 1] = {{a, b}} end return t"
    if name.startswith("math.random"):
        return f"math.randomseed({number(random)}) return {{{call}}}, math.random()"
    if name.startswith("cjson."):
        return f"local cjson = cjson.new() cjson.{_JSON_SETTINGS(random)} return 0, {call}"
    return f"return 0, {call}"
