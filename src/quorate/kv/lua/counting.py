"""Rewrites a script's bytecode so that it counts its own instructions (since level 8).

The code is split into *segments*. Each segment starts by subtracting the price of all its
instructions from the `period` counter (`limits/meter.lua`). Prices, segments and compilation limits
depend only on the output of Lua's compiler, so the guards can change without a new feature level.

The rewriter also supports the *survey*, which measures the memory that a script holds
(`limits/survey.lua`). A call leaves the callee's values in the caller's unused registers. These
registers are cleared, so that a survey finds the same values in a frame whether a library is
implemented in Lua or in C. Lua hides the values of `...` from a survey, so an extra register holds
a list of them.
"""

from itertools import accumulate
from typing import Final

from quorate.kv.lua import bytecode as op
from quorate.kv.lua.bytecode import CompileWork, Prototype, fields, instruction, jump, wide
from quorate.kv.lua.host import Rules
from quorate.kv.lua.instrumentation import (
    FREE_REGISTERS,
    JUMPS,
    NEEDS_ARG_TABLE,
    Rewriter,
    is_open,
    table_size,
    target_of,
)
from quorate.slices import in_parts

_COSTS: Final = {
    op.LOADNIL: (1, 2),
    op.GETGLOBAL: (3, 1),
    op.GETTABLE: (2, 1),
    op.SELF: (3, 1),
    op.SETGLOBAL: (1, 3),
    op.SETTABLE: (20, 6),
    op.NEWTABLE: (32, 1),
    op.SETLIST: (1, 2),
    op.MOD: (12, 9),
    op.POW: (30, 9),
    op.UNM: (7, 9),
    op.LEN: (20, 1),  # a misleading table makes `#` linear
    op.CONCAT: (4, 16),
    op.CALL: (12, 2),
    op.TAILCALL: (14, 7),
    op.FORPREP: (18, 25),
    op.TFORLOOP: (18, 3),
    op.CLOSURE: (20, 1),
    op.VARARG: (2, 9),
}
"""Each instruction's price in units, and its *size*: the most instructions it may expand to."""
_CHECKED: Final = frozenset({op.ADD, op.SUB, op.MUL, op.DIV, op.LT, op.LE})
_CHECK_UNITS, _CHECK_SIZE = 6, 8
_OPEN_UNITS, _OPEN_SIZE = 40, 14
_ITEM_UNITS, _FIELD_UNITS, _UPVALUE_UNITS = 8, 20, 24  # a unit may allocate two bytes
_LARGE_TABLE_SIZE: Final = 6
_ENTRY_UNITS: Final = 12  # `limits/stacks.lua` relies on it
_ARG_TABLE_UNITS: Final = 60
_WIDE_FRAME: Final = 32
_COUNTER_UNITS, _COUNTER_SIZE = 2, 9
_SEGMENT_UNITS: Final = 400
_SKIPPED_UNITS: Final = 40
"""Code up to this price is charged even if a jump skips it."""
_SIZE_STEPS, _FUNCTION_STEPS = 4, 150
_LOOPS: Final = frozenset({op.FORLOOP, op.TFORLOOP})
_NEVER_FIRST: Final = _LOOPS | {op.JMP, op.RETURN}
_HAS_ARG_VARIABLE: Final = 1
_NO_REGISTER_IN_A: Final = frozenset({op.JMP, op.EQ, op.LT, op.LE})
_REGISTER_IN_C: Final = _CHECKED | frozenset(
    {op.GETTABLE, op.SETTABLE, op.SELF, op.MOD, op.POW, op.CONCAT, op.EQ}
)
_REGISTER_IN_B: Final = _REGISTER_IN_C | {op.MOVE, op.LOADNIL, op.UNM, op.NOT, op.LEN, op.TESTSET}


def _insert_register(function: Prototype, place: int) -> None:
    """Adds a variable after the parameters, and moves all later registers up."""
    code: list[int] = []
    is_operand = False  # whether the word is the operand of a SETLIST
    for part in in_parts(function.code):
        for word in part:
            opcode, a, b, c = fields(word)
            a += int(opcode not in _NO_REGISTER_IN_A and place <= a)
            b += int(opcode in _REGISTER_IN_B and place <= b < op.CONSTANT)
            c += int(opcode in _REGISTER_IN_C and place <= c < op.CONSTANT)
            code.append(word if is_operand else instruction(opcode, a, b, c))
            is_operand = not is_operand and opcode == op.SETLIST and c == 0
    function.code = code
    function.registers += 1
    function.variables.insert(place, (op.encode_constant(b"(varargs)")[1:], 0, len(code)))


class CountingRewriter(Rewriter):
    """Inserts instruction counters in addition to the guards."""

    def __init__(self, function: Prototype, work: CompileWork, rules: Rules) -> None:
        varargs = function.parameters + (function.vararg_flags & _HAS_ARG_VARIABLE)
        if function.vararg_flags:
            _insert_register(function, varargs)
        super().__init__(function, work, rules)
        self._varargs = varargs
        self._words: list[int] = []  # the code, with 0 for the operand of a SETLIST
        self._costs: dict[int, tuple[float, int]] = {}
        self._units: list[float] = []
        self._sizes: list[int] = []
        self._jumps: dict[int, int] = {}
        self._attached: set[int] = set()  # no code may be inserted before these instructions
        self._loop_ends: dict[int, int] = {}  # by the first instruction of the body
        for part in in_parts(function.code):
            for word in part:
                self._read(word)
        self._segments = self._find_segments()

    def rewrite(self) -> int:
        for start in self._segments:
            self._sizes[start] += _COUNTER_SIZE
        places = [0, *accumulate(self._sizes)]
        self._work.spend(_FUNCTION_STEPS + _SIZE_STEPS * (places[-1] - len(self._sizes)))
        for index, target in self._jumps.items():
            if abs(places[target] - places[index + 1]) > op.JUMP_BIAS:
                raise op.too_much_code()
        self._function.set_last_line(self._scratch)
        super().rewrite()
        return places[-1]

    # ------------------------------------------------------------------ prices

    def _read(self, word: int) -> None:
        index = len(self._words)
        earlier, _, _, batch = fields(self._words[-1] if index else 0)
        if earlier == op.SETLIST and batch == 0:
            word = 0
            self._attached.add(index)
        opcode, _, _, c = fields(word)
        if word not in self._costs:
            self._costs[word] = self._cost(word)
        units, size = (0, 1) if earlier == op.TAILCALL else self._costs[word]  # never reached
        self._words.append(word)
        self._units.append(units)
        self._sizes.append(size)
        if is_open(word) or (opcode == op.LOADBOOL and c):
            self._attached.add(index + 1)
        elif opcode == op.CLOSURE:
            upvalues = self._function.children[word >> op.WIDE_SHIFT].upvalues
            self._attached.update(range(index + 1, index + 1 + upvalues))
        elif opcode in JUMPS:
            target = self._jumps[index] = target_of(index, word)
            if opcode == op.FORLOOP or earlier == op.TFORLOOP:
                self._loop_ends[target] = index if opcode == op.FORLOOP else index - 1

    def _cost(self, word: int) -> tuple[float, int]:
        opcode, a, b, c = fields(word)
        units, size = _COSTS.get(opcode, (1, 1))
        if opcode in _CHECKED:
            checks = 2 - self._is_number(b) - self._is_number(c)
            if opcode in (op.LT, op.LE):
                checks, size = checks // 2, size + checks // 2
            return units + _CHECK_UNITS * checks, size + _CHECK_SIZE * checks
        if opcode == op.NEWTABLE and b + c > FREE_REGISTERS:  # it has guards
            return 2 * units, size + _LARGE_TABLE_SIZE
        if opcode in (op.VARARG, op.RETURN) and b == 0:
            return units + _OPEN_UNITS, size + _OPEN_SIZE
        if opcode == op.CONCAT:
            return units * (c - b + 1), size + c - b + 1
        if opcode == op.NEWTABLE:
            units += _ITEM_UNITS * b + _FIELD_UNITS * c
        elif opcode == op.CLOSURE:
            upvalues = self._function.children[word >> op.WIDE_SHIFT].upvalues
            units += upvalues * (_UPVALUE_UNITS + self._scratch // 4)
        elif opcode in (op.CALL, op.TFORLOOP, op.LOADNIL, op.VARARG, op.SETLIST):
            units += (self._scratch - a) // 8  # they may write all these registers
        return units, size

    def _find_segments(self) -> dict[int, float]:
        """Returns the price of each segment by its start. A jump enters a segment only there."""
        sums = [0, *accumulate(self._units)]
        heads = {target for index, target in self._jumps.items() if target <= index}
        segments: dict[int, float] = {}
        first_source: dict[int, int] = {}
        start, is_due = 0, False
        for part in in_parts(range(len(self._words))):
            for index in part:
                opcode = self._words[index] & op.OPCODE_MASK
                is_due = is_due or first_source.get(index, start) < start
                may_begin = opcode not in _NEVER_FIRST and index not in self._attached
                if index == 0 or index in heads or (is_due and may_begin):
                    start, is_due = index, False
                    end = self._loop_ends.get(index)
                    segments[start] = _COUNTER_UNITS + (0 if end is None else self._units[end])
                if opcode not in _LOOPS:
                    segments[start] += self._units[index]
                if (target := self._jumps.get(index)) is not None:
                    first_source.setdefault(target, index)
                    is_due = is_due or not 0 <= sums[target] - sums[index + 1] <= _SKIPPED_UNITS
                is_due = is_due or opcode == op.RETURN or segments[start] > _SEGMENT_UNITS
        return segments

    # ------------------------------------------------------------------ code

    def _on_entry(self) -> list[int]:
        units: float = _ENTRY_UNITS + min(self._scratch, _WIDE_FRAME) // 2
        if self._function.vararg_flags & NEEDS_ARG_TABLE:
            units += _ARG_TABLE_UNITS
        if 0 not in self._targets:
            units += self._segments.pop(0)
        is_wide = self._scratch > _WIDE_FRAME
        return self._count(units) + (
            self._call_with(b"charge", 2 * self._scratch) if is_wide else []
        )

    def _hold_varargs(self) -> list[int]:
        flags, scratch = self._function.vararg_flags, self._scratch
        if not flags:
            return []
        if flags & NEEDS_ARG_TABLE:
            call = self._call(b"hold_arg", self._varargs - 1)
        else:
            call = [*self._call_with_varargs(b"hold")[:-1], instruction(op.CALL, scratch, 0, 2)]
        return [*call, instruction(op.MOVE, self._varargs, scratch)]

    def _replace(self, word: int) -> list[int]:
        opcode, a, b, _ = fields(word)
        if opcode == op.LOADNIL and self._function.vararg_flags and a < self._varargs < b:
            return self._clear(a, self._varargs) + self._clear(self._varargs + 1, b + 1)
        return super()._replace(word)

    def _on_arrival(self, index: int) -> list[int]:
        if index not in self._segments:
            return []
        code = self._count(self._segments[index])
        if index in self._loop_ends:
            opcode, a, _, c = fields(self._words[self._loop_ends[index]])
            if opcode == op.TFORLOOP:
                return self._clear(a + 3 + c, self._scratch) + code
        return code

    def _before(self, index: int) -> list[int]:
        opcode, _, b, c = fields(self._words[index])
        if opcode == op.NEWTABLE and b + c > FREE_REGISTERS:
            units = 2 * table_size(b) + 10 * table_size(c)
            return self._call_with(b"charge", units) + super()._before(index)
        return [] if opcode in (op.LEN, op.CLOSURE) else super()._before(index)

    def _after(self, index: int) -> list[int]:
        opcode, a, b, c = fields(self._words[index])
        if opcode == op.CALL and c:
            return self._clear(a + c - 1, self._scratch)
        if opcode == op.CONCAT:
            return self._clear(max(a + 1, b), c + 1)
        if opcode == op.SETLIST and b == 0 and c:
            return self._clear(a + 1, self._scratch)
        earlier, a, _, c = fields(self._words[index - 1])
        if earlier == op.SETLIST and c == 0:
            return self._clear(a + 1, self._scratch)
        return self._clear(a + 3, self._scratch) if earlier == op.TFORLOOP else []

    def _charge(self, _units: int, /) -> list[int]:
        return []  # included in the segment's price

    def _pay_for(self, added: list[int]) -> None:
        """Does nothing, because `rewrite` has already charged by instruction size."""

    @staticmethod
    def _clear(first: int, end: int) -> list[int]:
        return [instruction(op.LOADNIL, first, end - 1)] if first < end else []

    def _count(self, units: float) -> list[int]:
        left, period = self._scratch, self._constant(b"?period")
        code: list[int] = []

        def operand(number: float, register: int) -> int:
            if (constant := self._constant(number)) < op.CONSTANT:
                return op.CONSTANT + constant
            code.append(wide(op.LOADK, register, constant))
            return register

        zero, price, tick = operand(0, left + 1), operand(units, left + 2), self._call(b"tick")
        return [
            *code,
            wide(op.GETGLOBAL, left, period),
            instruction(op.SUB, left, left, price),
            wide(op.SETGLOBAL, left, period),
            instruction(op.LT, 0, left, zero),
            jump(len(tick)),
            *tick,
        ]
