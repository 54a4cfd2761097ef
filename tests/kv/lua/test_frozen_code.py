"""The Lua code of levels 6 and 7 never changes, apart from comments and indentation.

Its instructions count as work, but only in periods of hundreds. So a recorded log can miss a change
that moves the point at which some other script meets its limit.
"""

import re
import zlib
from pathlib import Path

import pytest
from lupa.lua51 import LuaRuntime

from quorate.kv import lua
from quorate.kv.lua.host import LEVEL_6, LEVEL_7, LEVEL_8
from quorate.kv.lua.sources import CHUNK_NAME, files_of, source_of

FOLDER = Path(lua.__file__).parent
RULES = {6: LEVEL_6, 7: LEVEL_7, 8: LEVEL_8}
CHECKSUMS = {
    "core/arguments": 4009163836,
    "core/base": 3111869457,
    "core/errors": 1134904256,
    "core/guards": 2387444886,
    "core/loading": 1762099323,
    "core/tables": 4009884286,
    "core/values": 1763402509,
    "interface/calls": 336820211,
    "interface/calls_6": 3612123856,
    "interface/redis": 2793579380,
    "interface/registration": 1851262121,
    "interface/results": 1515687904,
    "interface/results_6": 3270413674,
    "interface/running": 1593977459,
    "libraries/bit": 583579782,
    "libraries/bytes": 4268497195,
    "libraries/cjson": 2113185160,
    "libraries/cmsgpack_6": 2002983713,
    "libraries/format": 3414927382,
    "libraries/json_decoder_6": 3081878980,
    "libraries/json_encoder_6": 280992141,
    "libraries/math": 1833271268,
    "libraries/patterns": 4206861035,
    "libraries/string": 4141794834,
    "libraries/struct": 3211410124,
    "libraries/table": 1857295311,
    "limits/budget": 2299187521,
    "limits/level_6": 101652049,
    "limits/level_7": 1077315439,
    "limits/long_calls": 433046434,
    "limits/memory": 616130515,
    "limits/priced_calls": 708771182,
    "limits/removals": 3171042671,
    "limits/shortcuts": 2279816981,
    "limits/survey": 207527299,
}
PRICED_BY_FORMULA = {"libraries/cmsgpack", "libraries/json_decoder", "libraries/json_encoder"}
"""Their conversions may change, as long as results and prices stay."""
FROM_LEVEL_8 = {"interface/frame", "interface/kept_functions"} | {
    f"limits/{name}" for name in ("collisions", "dead_keys", "level_8", "meter", "stacks")
}
"""`test_formulas.py` checks what these and the current versions of the frozen files must keep."""

FROZEN_BYTECODE = {6: 78363529, 7: 2601871276}
"""By level. Bytecode also contains the line numbers, the variable names and the chunk name."""
CHANGEABLE_BYTECODE = {7: 2933618161, 8: 1821383600}
"""The rest of each level. Update it only for a change that docs/internals/changing.md allows."""

_TOKEN = re.compile(r"""--.*|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|\w+|\S""")


def checksum_of(name):
    tokens = _TOKEN.findall(source_of(name, LEVEL_7).decode())
    return zlib.crc32(" ".join(each for each in tokens if not each.startswith("--")).encode())


def bytecode_checksum(level, *, is_frozen):
    """Covers the frozen or the changeable files of a level, in the order of loading."""
    dump = LuaRuntime(encoding=None).execute(
        "return function(...) return string.dump(assert(loadstring(...))) end"
    )
    dumps = [
        dump(source_of(name, RULES[level]), CHUNK_NAME.encode())
        for name in files_of(RULES[level])
        if is_frozen == (level in FROZEN_BYTECODE and name in CHECKSUMS)
    ]
    return zlib.crc32(b"".join(dumps))


@pytest.mark.long
@pytest.mark.parametrize("name", CHECKSUMS)
def test_file_has_the_code_of_its_release(name):
    assert checksum_of(name) == CHECKSUMS[name], "keep the released text in frozen/"


@pytest.mark.parametrize("level", FROZEN_BYTECODE)
def test_frozen_files_keep_their_bytecode(level):
    assert bytecode_checksum(level, is_frozen=True) == FROZEN_BYTECODE[level], "has a line moved?"


@pytest.mark.parametrize("level", CHANGEABLE_BYTECODE)
def test_other_files_have_the_recorded_bytecode(level):
    assert bytecode_checksum(level, is_frozen=False) == CHANGEABLE_BYTECODE[level]


def test_every_file_is_frozen_or_priced_by_formula():
    names = {path.relative_to(FOLDER).with_suffix("").as_posix() for path in FOLDER.rglob("*.lua")}
    assert {name.removeprefix("frozen/") for name in names} == {
        *CHECKSUMS,
        *PRICED_BY_FORMULA,
        *FROM_LEVEL_8,
    }
