"""Processes a script before and after Lua's own compiler runs; see `loading.lua`.

`prepare` checks and adjusts the source, and `finish` inserts guards into the bytecode. Both count
their work against the compilation limit.
"""

import re
from typing import Final

from quorate.kv.lua.bytecode import CompileWork, Reader, TooComplexError
from quorate.kv.lua.counting import CountingRewriter
from quorate.kv.lua.host import Rules
from quorate.kv.lua.instrumentation import Rewriter, instrument

_MAX_NAME_BYTES: Final = 200
_BYTES_PER_STEP: Final = 4
_TOKEN_STEPS: Final = 4
_BRANCH_PAIRS_PER_STEP: Final = 50
_LOOKUP_PAIRS_PER_STEP: Final = 250
_MAX_LOCALS: Final = 200

_NAME_BYTES: Final = re.sub(rb"\W", b" ", re.sub(rb"\w", b"a", bytes(range(256))))
_TOKEN: Final = re.compile(
    rb"""(?:--)?\[(=*+)\[.*?(?:\]\1\]|\Z) | --[^\r\n]*+
    | "(?:[^"\\]++|\\.)*+"? | '(?:[^'\\]++|\\.)*+'?
    | (?P<operator>[%%^])(?!\s*+[A-Za-z_])
    | \b(?: (?P<branch>(?:elseif|break|and|or)\b) | (?P<name>\w{%d}) )"""
    % (_MAX_NAME_BYTES + 1),
    re.VERBOSE | re.DOTALL,
)


def _lookup_steps(source: bytes) -> int:
    """Returns an upper bound on the work of comparing each name with all locals in scope."""
    functions = source.count(b"function")
    declared = functions + source.count(b",") + source.count(b"local") + 4 * source.count(b"for")
    visible = min(declared, _MAX_LOCALS * (functions + 1)) + 10 * min(functions, _MAX_LOCALS)
    names = source.translate(_NAME_BYTES).count(b" a")
    return names + names * visible // _LOOKUP_PAIRS_PER_STEP


def prepare(rules: Rules, source: bytes) -> tuple[int, bytes | None, bytes]:
    """Returns the steps so far, an error or None, and the source for Lua's compiler."""
    work = CompileWork(rules.max_compile_steps)
    branches = 0

    def replace(token: re.Match[bytes]) -> bytes:
        nonlocal branches
        work.spend(_TOKEN_STEPS)
        if token.lastgroup == "name":  # a dump repeats the name for each function that uses it
            raise TooComplexError(f"a name or number has more than {_MAX_NAME_BYTES} characters")
        if token.lastgroup == "branch":  # the compiler scans all earlier branches
            branches += 1
            work.spend(branches // _BRANCH_PAIRS_PER_STEP)
        # Prevent constant folding: the compiler would evaluate `2^0.5` itself, with a
        # platform-dependent result. The `power` guard evaluates "?same"^x as x.
        return token[0] + b'"?same"^' if token.lastgroup == "operator" else token[0]

    if len(source) > rules.max_source_bytes:
        return 0, b"the source has more than %d bytes" % rules.max_source_bytes, b""
    try:
        work.spend(len(source) // _BYTES_PER_STEP + _lookup_steps(source))
        text = b" " + _TOKEN.sub(replace, source)  # no binary chunk begins with a blank
    except TooComplexError as error:
        return min(work.steps, rules.max_compile_steps), str(error).encode(), b""
    return work.steps, None, text


def finish(rules: Rules, dump: bytes, steps: int) -> tuple[int, bytes | None, bytes, int]:
    """Returns all steps, an error or None, the guarded dump, and the length of its longest code."""
    work = CompileWork(rules.max_compile_steps + rules.spare_compile_steps)
    work.spend(steps)
    reader = Reader(dump, work)
    try:
        function = reader.function()
        rewriter = CountingRewriter if rules.has_formulas else Rewriter
        longest = instrument(function, work, rules, rewriter)
    except TooComplexError as error:
        return work.steps, str(error).encode(), b"", 0
    return work.steps, None, reader.header + function.encode(), longest
