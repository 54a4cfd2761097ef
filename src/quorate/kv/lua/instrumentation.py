"""Inserts calls to the guards in `guards.lua` into compiled Lua functions.

A guard runs before an instruction that may do much work, allocate memory or depend on the platform.
Guards are stored in global variables whose names are not valid in source code. They are called in
registers above the function's own. The original instruction is kept, so Lua's own error messages do
not change.
"""

from typing import Final

from quorate.kv.lua import bytecode as op
from quorate.kv.lua.bytecode import (
    CompileWork,
    Prototype,
    TooComplexError,
    fields,
    instruction,
    jump,
    wide,
)
from quorate.kv.lua.host import Rules
from quorate.kv.lua.similar_strings import HASHED_BYTES
from quorate.slices import PART_ITEMS, in_parts, pause_point

_MAX_REGISTERS: Final = 250
FREE_REGISTERS: Final = 8
NEEDS_ARG_TABLE: Final = 4
_SAFE_PARAMETERS: Final = 2
_OBJECT_UNITS: Final = 12
_IDLE_INSTRUCTIONS: Final = 4
"""Prices up to this are charged by inserting no-op instructions, which is faster than a call."""

_INSTRUCTION_STEPS: Final = 6
_ADDED_STEPS: Final = 4

JUMPS: Final = frozenset({op.JMP, op.FORLOOP, op.FORPREP})
_ARITHMETIC: Final = frozenset({op.ADD, op.SUB, op.MUL, op.DIV})
_DEFINING: Final = frozenset({op.CLOSURE, op.MOVE, op.GETUPVAL})  # the last two name its upvalues
_SHORT_CONCATS: Final = {2: b"concat_two", 3: b"concat_three"}
_PLAIN: Final = frozenset(
    {op.MOVE, op.LOADK, op.LOADBOOL, op.GETUPVAL, op.GETGLOBAL, op.GETTABLE, op.SETUPVAL}
    | {op.SELF, op.NOT, op.JMP, op.EQ, op.TEST, op.TESTSET, op.FORLOOP, op.CLOSE}
)


def instrument(
    function: Prototype, work: CompileWork, rules: Rules, rewriter: type[Rewriter]
) -> int:
    """Rewrites a function and its nested functions. Returns the longest one's code length."""
    work.spend(_INSTRUCTION_STEPS * len(function.code))
    length = rewriter(function, work, rules).rewrite()
    inner = [instrument(child, work, rules, rewriter) for child in function.children]
    return max([length, *inner])


def target_of(index: int, jump_word: int) -> int:
    return index + 1 + (jump_word >> op.WIDE_SHIFT) - op.JUMP_BIAS


def is_open(word: int) -> bool:
    """Whether an instruction leaves a variable number of values for the next one to consume."""
    opcode, _, b, c = fields(word)
    return (opcode in (op.CALL, op.TAILCALL) and c == 0) or (opcode == op.VARARG and b == 0)


def _uses_varargs(function: Prototype) -> bool:
    """Whether a function may read `...`, as opposed to Lua 5.0's `arg` table."""
    return bool(function.vararg_flags) and not function.vararg_flags & NEEDS_ARG_TABLE


def table_size(code: int) -> int:
    exponent, mantissa = divmod(code, 8)
    return (mantissa + 8) << (exponent - 1) if exponent else mantissa


class Rewriter:
    """Inserts guards into one function. At levels 6 and 7, added instructions count as work."""

    def __init__(self, function: Prototype, work: CompileWork, rules: Rules) -> None:
        self._function = function
        self._rules = rules
        self._work = work
        self._scratch = function.registers
        self._registers = 0
        self._reserve(3)
        self._moved_parameters = 0
        self._constants: dict[bytes | float, int] = {}
        self._paid_until = 0
        self._targets = {
            target_of(index, word)
            for part in in_parts(range(len(function.code)))
            for index in part
            if (word := function.code[index]) & op.OPCODE_MASK in JUMPS
        }

    def rewrite(self) -> int:
        """Rewrites the function in place, and returns the length of the new code."""
        function = self._function
        code = self._move_parameters() + self._on_entry() + self._hold_varargs()
        lines = function.lines[:1] * len(code)
        starts: list[int] = []
        jumps = []
        was_open = is_operand = False
        for index, word in enumerate(function.code):
            starts.append(len(code))
            if index % PART_ITEMS == PART_ITEMS - 1:
                pause_point()
            if is_operand:  # of the SETLIST before it, in a constructor of over 25,550 items
                code += [word, *self._after(index)]
                lines += [function.lines[index]] * (len(code) - len(lines))
                is_operand = False
                continue
            code += self._on_arrival(index)
            opcode = word & op.OPCODE_MASK
            is_operand = opcode == op.SETLIST and fields(word)[3] == 0
            if opcode not in _PLAIN:
                leaves_open = is_open(word)
                if not was_open:
                    added = self._before_open(index) if leaves_open else self._before(index)
                    self._pay_for(added)
                    code += added
                was_open = leaves_open
            if opcode in JUMPS:
                jumps.append((len(code), target_of(index, word)))
            code += self._replace(word) + self._after(index)
            lines += [function.lines[index]] * (len(code) - len(lines))
        starts.append(len(code))
        for place, target in jumps:
            opcode, a, _, _ = fields(code[place])
            distance = starts[target] - place - 1
            if abs(distance) > op.JUMP_BIAS:
                raise op.too_much_code()
            code[place] = wide(opcode, a, distance + op.JUMP_BIAS)
        function.code, function.lines = code, lines
        function.variables = [(name, starts[a], starts[b]) for name, a, b in function.variables]
        function.registers = self._registers
        return len(code)

    def _hold_varargs(self) -> list[int]:
        """Returns code that makes the values of `...` visible to `survey.lua`."""
        is_needed = self._rules.counts_memory and _uses_varargs(self._function)
        return self._call_with_varargs(b"hold") if is_needed else []

    def _on_arrival(self, _index: int, /) -> list[int]:
        """Returns code that comes before an instruction and its guards."""
        return []

    def _after(self, _index: int, /) -> list[int]:
        """Returns code that follows an instruction, and that a jump to the next one skips."""
        return []

    def _pay_for(self, added: list[int]) -> None:
        self._work.spend(_ADDED_STEPS * len(added))

    def _move_parameters(self) -> list[int]:
        """Makes the named parameters of `function(a, b, c, ...)` the first values of `...`.

        Lua 5.1.5 writes beyond its stack if many of them are missing (CVE-2014-5461).
        """
        function = self._function
        if not _uses_varargs(function) or function.parameters <= _SAFE_PARAMETERS:
            return []
        self._moved_parameters, function.parameters = function.parameters, 0
        return [instruction(op.VARARG, 0, self._moved_parameters + 1)]

    def _replace(self, word: int) -> list[int]:
        """Returns the instruction, adapted to guard its result or skip moved parameters."""
        if word & op.OPCODE_MASK == op.CONCAT:
            return [word, *self._after_concat(fields(word)[1])]
        if not self._moved_parameters or word & op.OPCODE_MASK != op.VARARG:
            return [word]
        _, a, b, _ = fields(word)
        is_single = b - 1 == 1  # then the registers above may be in use
        base = self._scratch if is_single else a
        code = [
            *self._call_with_varargs(b"varargs"),
            wide(op.GETGLOBAL, base, self._constant(b"?select")),
            wide(op.LOADK, base + 1, self._constant(self._moved_parameters + 1)),
            instruction(op.VARARG, base + 2),
            instruction(op.CALL, base, 0, b),
        ]
        self._pay_for(code)
        return [*code, instruction(op.MOVE, a, base)] if is_single else code

    def _call_with_varargs(self, name: bytes) -> list[int]:
        copy = instruction(op.VARARG, self._scratch + 1)
        return [self._guard(name), copy, instruction(op.CALL, self._scratch, 0, 1)]

    def _on_entry(self) -> list[int]:
        """Returns code that charges for the stack frame and for Lua 5.0's `arg` table."""
        units = 2 * self._function.registers
        if self._function.vararg_flags & NEEDS_ARG_TABLE:
            return self._charge(units + 2 * _OBJECT_UNITS)
        return self._charge(units) if self._function.registers > FREE_REGISTERS else []

    def _before(self, index: int) -> list[int]:
        word = self._function.code[index]
        opcode, a, b, c = fields(word)
        if opcode == op.SETTABLE:
            is_constant = self._rules.has_shortcuts and b >= op.CONSTANT
            return self._call(b"store_at_constant" if is_constant else b"store", a, b, c)
        if opcode == op.SETGLOBAL:
            return self._call(b"store_global")
        if opcode == op.CONCAT:
            return self._before_concat(a, b, c)
        if opcode in (op.LT, op.LE):
            if self._is_number(b) or self._is_number(c):
                return []
            return self._unless_plain(b, self._call(b"compare", b, c))
        if opcode in _ARITHMETIC or opcode in (op.MOD, op.POW, op.UNM, op.FORPREP):
            return self._before_arithmetic(opcode, a, b, c)
        if opcode == op.LEN:  # the call is part of the price: a misleading table makes `#` linear
            return self._call_with(b"charge", self._price(word))
        is_in_series = opcode == op.CLOSURE and self._rules.has_shortcuts
        units = self._series_price(index) if is_in_series else self._price(word)
        added = self._charge(units) if units else []
        if opcode == op.NEWTABLE and b + c > FREE_REGISTERS:
            added += self._call_with(b"spread", table_size(b) + 2 * table_size(c))
        return added

    def _before_arithmetic(self, opcode: int, a: int, b: int, c: int) -> list[int]:
        if opcode in (op.MOD, op.POW):
            call = self._call(b"modulo" if opcode == op.MOD else b"power", b, c)
            return call + self._if_result([instruction(op.MOVE, a, self._scratch), jump(1)])
        if opcode == op.FORPREP:
            return self._check_operands(a, a + 1) + self._check_operands(a + 2)
        if opcode == op.UNM or self._is_number(c):
            return self._check_operands(b)
        return self._check_operands(b, c)

    def _check_operands(self, *operands: int) -> list[int]:
        if not self._rules.has_shortcuts:
            return self._call(b"operands" if operands[1:] else b"operand", *operands)
        return [
            word
            for operand in operands
            if not self._is_number(operand)
            for word in self._unless_plain(operand, self._call(b"operand", operand))
        ]

    def _unless_plain(self, operand: int, guard: list[int]) -> list[int]:
        """Makes a string guard run only if the operand has a metatable, which is a cheap test."""
        if not self._rules.has_shortcuts:
            return guard
        return self._call(b"metatable_of", operand) + self._if_result(guard)

    def _before_concat(self, result: int, first: int, last: int) -> list[int]:
        one = wide(op.LOADK, self._scratch + 1, self._constant(1))
        take = instruction(op.GETTABLE, result, self._scratch, self._scratch + 1)
        name = b"concat"
        if self._rules.has_shortcuts:
            name = _SHORT_CONCATS.get(last - first + 1, name)
        call = self._call(name, *range(first, last + 1))
        return call + self._if_result([one, take, jump(1 + len(self._after_concat(result)))])

    def _after_concat(self, result: int) -> list[int]:
        call = self._call(b"made", result)
        if not self._rules.has_shortcuts:
            return call
        size, least = self._scratch, self._scratch + 1
        return [
            instruction(op.LEN, size, result),
            wide(op.LOADK, least, self._constant(HASHED_BYTES)),
            instruction(op.LT, 1, size, least),
            jump(len(call)),
            *call,
        ]

    def _price(self, word: int) -> int:
        """Returns the units for work that is known before the script runs."""
        opcode, a, b, c = fields(word)
        if opcode == op.NEWTABLE:
            return _OBJECT_UNITS + 2 * table_size(b) + 10 * table_size(c)
        if opcode == op.CLOSURE:
            upvalues = self._function.children[word >> op.WIDE_SHIFT].upvalues
            return _OBJECT_UNITS + upvalues * (_OBJECT_UNITS + self._function.registers // 4)
        if opcode in (op.LEN, op.TFORLOOP):  # a binary search; a call
            return 1 + c
        values = {op.LOADNIL: b - a, op.VARARG: b, op.CALL: c}.get(opcode, 0)
        return values if values > FREE_REGISTERS else 0

    def _series_price(self, start: int) -> int:
        """Returns the total price of consecutive function definitions, at the first one only."""
        if start < self._paid_until:
            return 0
        code, end = self._function.code, start + 1
        units = self._price(code[start])
        while code[end] & op.OPCODE_MASK in _DEFINING and end not in self._targets:
            if end - start == PART_ITEMS:
                break
            units += self._price(code[end])
            end += 1
        self._paid_until = end
        return units

    def _before_open(self, start: int) -> list[int]:
        """Guards a chain of instructions with nothing allowed between them, as in `f(g(...))`."""
        code, scratch = self._function.code, self._scratch
        end = start
        while is_open(code[end]):
            end += 1
        units = self._price(code[end])
        added = self._charge(units) if units else []
        if code[start] & op.OPCODE_MASK == op.VARARG:
            added += self._call_with_varargs(b"varargs")
        opcode, a, b, _ = fields(code[end - 1])
        if opcode == op.TAILCALL:
            # A library function needs its caller's frame to report an error's line number.
            added += [self._guard(b"builtins"), instruction(op.GETTABLE, scratch, scratch, a)]
            arguments = [new for old in code[start : end - 1] for new in self._replace(old)]
            call = instruction(op.CALL, a, b)
            added += self._if_result([*arguments, call, code[end]])
        elif opcode == op.CALL and code[end] & op.OPCODE_MASK == op.RETURN:
            added += self._call_with(b"pass_on", a - fields(code[end])[1])
        return added

    def _if_result(self, code: list[int]) -> list[int]:
        return [instruction(op.TEST, self._scratch), jump(len(code)), *code]

    def _charge(self, units: int, /) -> list[int]:
        if units <= _IDLE_INSTRUCTIONS and self._rules.has_shortcuts:
            return [jump(0)] * _IDLE_INSTRUCTIONS
        return self._call_with(b"charge", units)

    def _call_with(self, name: bytes, number: int) -> list[int]:
        return self._call(name, op.CONSTANT + self._constant(number))

    def _call(self, name: bytes, *operands: int) -> list[int]:
        self._reserve(1 + len(operands))
        code = [self._guard(name)]
        for register, operand in enumerate(operands, self._scratch + 1):
            if operand < op.CONSTANT:
                code.append(instruction(op.MOVE, register, operand))
            else:
                code.append(wide(op.LOADK, register, operand - op.CONSTANT))
        code.append(instruction(op.CALL, self._scratch, len(operands) + 1, 2))
        return code

    def _reserve(self, count: int) -> None:
        self._registers = max(self._registers, self._scratch + count)
        if self._registers > _MAX_REGISTERS:
            raise TooComplexError("function or expression too complex")

    def _guard(self, name: bytes) -> int:
        return wide(op.GETGLOBAL, self._scratch, self._constant(b"?" + name))

    def _constant(self, value: bytes | float) -> int:
        if value not in self._constants:
            self._constants[value] = len(self._function.constants)
            self._function.constants.append(op.encode_constant(value))
        return self._constants[value]

    def _is_number(self, operand: int) -> bool:
        index = operand - op.CONSTANT
        return index >= 0 and op.is_number(self._function.constants[index])
