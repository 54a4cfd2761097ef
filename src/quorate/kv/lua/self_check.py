"""Checks that Lua gives the same results on this machine as on every other node.

Results and counted work depend on lupa's Lua build, the CPU and the C library, and also on the C
compiler if `native/` is used. Each probe script below covers one such dependency, and lists the
expected checksum of its reply and work at each level. A released level's checksums never change.
For a new level, this module's test shows the checksums.
"""

import functools
import hashlib
from typing import NamedTuple

import lupa.lua51

from quorate.kv.errors import RefusedError
from quorate.kv.lua.host import LEVEL_6, LEVEL_7, LEVEL_8, MAX_SCRIPT_STEPS, Host
from quorate.kv.lua.native.loading import HAS_NATIVE
from quorate.kv.lua.sandbox import Sandbox
from quorate.protocol.replies import Reply

TESTED_LUPA = "2.9"

_RULES = (LEVEL_6, LEVEL_7, LEVEL_8)
_MAX_BYTES = 1024 * 1024
_EDGES = """
local edges = {0, 0.5, -1.5, 2^31, -2^31, 2^32, 2^53, 2^63, -2^63, 2^64, 1e300, 5e-324, 1/0, 0/0}
local out = {}
local function add(...) for _, value in ipairs({...}) do out[#out + 1] = value end end
"""


class LuaDiffersError(Exception):
    """This machine would run scripts differently from other nodes."""


class LuaProbe(NamedTuple):
    """A fixed test script.

    Attributes:
        subject: the behaviour that it tests.
        checksums: the expected checksums at level 6, at level 7, and since level 8.
        source: Lua code that runs after `_EDGES`, and adds its results to `out`.
    """

    subject: str
    checksums: tuple[str, str, str]
    source: str


PROBES = (
    LuaProbe(
        "numbers as integers",
        ("83b7ba46", "4e553f18", "74aae587"),
        """for _, n in ipairs(edges) do
             add(n, redis.call('ECHO', n), string.format('%d %x %c', n, n, n), bit.tohex(n))
             add(struct.pack('>i8', n), cmsgpack.pack(n), string.sub('abc', n))
           end""",
    ),
    LuaProbe(
        "numbers as text",
        ("089d190d", "4bc96645", "64d3ba62"),
        """for _, n in ipairs(edges) do add(n .. '', string.format('%.3f %g', n, n)) end
           for text in string.gmatch('0x1F 1e2 .5 1,5 0x1p4 1e999 4.35 inf', '%S+') do
             add(tostring(tonumber(text)))
           end
           add(cjson.encode(cjson.decode('[0.1, 1e15, 123456789012345678, "\\\\u00e9"]')))""",
    ),
    LuaProbe(
        "arithmetic",
        ("dc1e6f66", "194a6da5", "af8d62ef"),
        """for _, n in ipairs({0.1, -7.3, 1e17, 123456.789}) do
             add(struct.pack('>dddd', n % 0.3, n % -3, n * 0.1 + 0.7, math.fmod(n, 0.7)))
           end
           add(struct.pack('>dddd', 2.5 ^ 0.3, math.log(7), math.sin(2), math.random()))""",
    ),
    LuaProbe(
        "the order in tables",
        ("91399708", "3871532f", "a6216384"),
        """local t = {[true] = 1, [0.5] = 1, [-3] = 1, [2^40] = 1, [string.rep('long', 20)] = 1}
           for i = 1, 40 do t['key' .. i], t[i * 7 % 23] = i, i end
           for i = 1, 40, 3 do t['key' .. i], t[i] = nil, nil end
           for key in pairs(t) do add(tostring(key)) end
           add(#t, #{1, nil, 3, nil})""",
    ),
    LuaProbe(
        "JSON and MessagePack",
        ("cad7d06e", "f2ee8d24", "1250e196"),
        r"""local function show(value)
             if type(value) ~= 'table' then return add(tostring(value)) end
             value[20], value.new = 1, 2
             for key, inner in pairs(value) do add(key) show(inner) end
           end
           local controls = {}
           for code = 0, 127 do controls[1] = (controls[1] or '\195\169') .. string.char(code) end
           add(cjson.encode(controls), cjson.encode({0, 1e14 - 1, 2^63}))
           for text in string.gmatch([=[{"e":[1,null,{},[],true],"d":0.1,"c":"\/","b":1,"a":2}
               ["\u00e9\ud83d\ude00\u0000\u2028",9007199254740993,18446744073709551617,1e-5]
               [-0] ["\ud83d"] {"a":1,"b":2,"a":3} [1,] [1.] [1]x]=], '%S+') do
             local is_valid, value = pcall(cjson.decode, text)
             add(cjson.encode({is_valid, value}), cmsgpack.pack(value))
             show(value)
           end
           show(cmsgpack.unpack('\131\161c\192\161b\147\1\192\3\161a\144'))""",
    ),
    LuaProbe(
        "the order and case of strings",
        ("cee0535e", "2bfcf57d", "d6cd56d5"),
        """local words = {'b', 'B', 'a', '_', '\\233', 'a\\0b', 'a\\0a', '10', '9', ''}
           table.sort(words)
           add(table.concat(words, ' '):upper(), (string.gsub('\\233a_1', '%w', '.')))""",
    ),
    LuaProbe(
        "errors and coroutines",
        ("5901935a", "86bd7cf9", "7a2e6616"),
        """add(select(2, pcall(function() return out.missing.field end)))
           add(select(2, loadstring('x = = 1')))
           for n in coroutine.wrap(function() coroutine.yield(1) coroutine.yield(2) end) do
             add(n)
           end""",
    ),
    LuaProbe(
        "the limit on work",
        ("60ed767f", "f5fb33e9", "476a141b"),
        "while true do redis.call('ECHO', '') end",
    ),
)


class _EchoHost(Host):
    """Answers each command with its last argument."""

    seed = 0

    def __init__(self) -> None:
        self.steps = self.calls = 0
        self.max_steps, self.max_bytes = MAX_SCRIPT_STEPS // 8, _MAX_BYTES

    def call(self, arguments: list[bytes], /) -> Reply:
        self.calls += 1
        return arguments[-1]

    def may_call(self, _arguments: list[bytes], /) -> bool:
        return True

    def log(self, severity: int, text: bytes, /) -> None:
        pass


def compute_checksums() -> dict[str, tuple[str, ...]]:
    """Runs the probes on this machine. Returns the checksums by subject."""
    sandboxes = [Sandbox(rules) for rules in _RULES]
    return {each.subject: tuple(_checksum(box, each) for box in sandboxes) for each in PROBES}


def _checksum(sandbox: Sandbox, probe: LuaProbe) -> str:
    host, source = _EchoHost(), f"{_EDGES}{probe.source} return out".encode()
    try:
        outcome = repr(sandbox.run_script(source, b"probe", [], [], host))
    except RefusedError as error:
        outcome = str(error)
    return hashlib.sha256(f"{outcome} {host.steps} {host.calls}".encode()).hexdigest()[:8]


@functools.cache
def check_lua() -> None:
    """Raises `LuaDiffersError` unless all probes give the expected checksums."""
    try:
        computed = compute_checksums()
    except (lupa.lua51.LuaError, TypeError, ValueError, AssertionError) as error:
        raise _differs(f"it fails with {error!r}") from error
    if wrong := [each.subject for each in PROBES if computed[each.subject] != each.checksums]:
        raise _differs(f"it differs in {', '.join(wrong)}")


def _differs(reason: str) -> LuaDiffersError:
    without_native = ", or set QUORATE_COMPILE=0" if HAS_NATIVE else ""
    return LuaDiffersError(
        f"the Lua of lupa {lupa.__version__} on this machine would run scripts differently from "
        f"other nodes: {reason}. Run `pip install lupa=={TESTED_LUPA}`{without_native}; if that "
        "does not help, use another kind of machine, and report the problem"
    )
