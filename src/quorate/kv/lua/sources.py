"""Provides the text of the `.lua` files as each feature level loads it.

The files contain the current code. Levels 6 and 7 run the same code without the lines that level 8
added. Most of those lines charge for the work next to them, or declare memory as `holding`.
"""

from importlib import resources
from typing import Final

from quorate.kv.lua.host import Rules

CHUNK_NAME: Final = "=sandbox"
"""The name under which every file is loaded. `core/errors.lua` recognises our own code by it."""

_CORE: Final = ("errors", "values", "arguments", "tables", "guards", "base", "loading")
_LIBRARIES: Final = (
    *("bytes", "patterns", "format"),
    *("string", "table", "math", "bit", "struct", "cjson"),
)
_LINES_SINCE_LEVEL_8: Final = {
    "core/base": (
        "34 51-52 59 69 82 93 107 134-135 140-141 152 176 191-192 199-205 214-215 225-226 234 "
        "239 247-251 261 263 275 277 284"
    ),
    "core/guards": "33 41 62-63 68-69",
    "core/loading": "34 54 56",
    "core/tables": "43-47 50 63",
    "interface/redis": "12 29 76",
    "interface/registration": "13",
    "interface/results": "42 54 111",
    "interface/running": "25 33 63 148-150",
    "libraries/bit": "27 31 40",
    "libraries/cjson": "7 63 65 69 88-89 95-98 104",
    "libraries/cmsgpack": "128-129 257-260",
    "libraries/format": "116-117 120",
    "libraries/math": "28 78 90 104 125",
    "libraries/patterns": "16 45 48 74 131 134-136 142 164 183 185 195 258 260 267-269 273 287",
    "libraries/string": "28 38 56 76 91 130 132 148 150 183-185 189 194 204",
    "libraries/struct": "29 39 93",
    "libraries/table": (
        "22-23 25 43-44 46 50-51 53 59 78 93 99-100 106-107 109 117 128 132 142-143 145-146 "
        "156-157 159"
    ),
    "limits/priced_calls": "108-126",
    "limits/removals": "8 20 47 50-51 63",
    "limits/shortcuts": "12",
    "limits/survey": "128 174-178",
}
"""The line numbers and inclusive ranges that levels 6 and 7 omit from each file.

These lines are removed rather than left blank, because a limit error can contain a line number.
"""


def files_of(rules: Rules) -> list[str]:
    """Returns the names of a level's Lua files, such as `core/base`, in the order of loading."""
    return [
        *(f"limits/{name}" for name in rules.first_files),
        *(f"core/{name}" for name in _CORE),
        *(f"libraries/{name}" for name in _LIBRARIES + rules.codec_files),
        *(f"interface/{name}" for name in ("redis", "registration", *rules.interface_files)),
        *(f"limits/{name}" for name in rules.last_files),
        "interface/running",
    ]


def source_of(name: str, rules: Rules) -> bytes:
    """Returns the text of a Lua file at the level with these rules."""
    source = resources.files(__package__).joinpath(f"{name}.lua").read_bytes()
    if rules.has_formulas:
        return source
    lines = source.splitlines(keepends=True)
    for span in reversed(_LINES_SINCE_LEVEL_8.get(name, "").split()):
        first, _, last = span.partition("-")
        del lines[int(first) - 1 : int(last or first)]
    return b"".join(lines)
