"""Instructions that clear what a call has left in the unused registers of a script's function.

`survey.lua` cannot tell such values from those in use, and they depend on how the callee is
written. The hook may start a survey just before they are cleared. So the line of a clearing
instruction is no line of the source, but minus the number of registers in use.
"""

from typing import Final

from quorate.kv.lua import bytecode as op
from quorate.kv.lua.bytecode import Prototype, fields, instruction
from quorate.slices import in_parts

_END: Final = 255
"""Stands for the last register until the size of the frame is known."""


def clearing(first: int) -> int:
    """Returns an instruction that clears this register and all above it."""
    return instruction(op.LOADNIL, first, _END)


def find_clearings(code: list[int]) -> tuple[dict[int, int], dict[int, int]]:
    """Returns the instructions that go before, and those that go after, the one at each index."""
    before: dict[int, int] = {}
    after: dict[int, int] = {}
    operand_index = -1  # of a SETLIST in a constructor of over 25,550 items
    for part in in_parts(range(len(code))):
        for index in part:
            opcode, a, b, c = fields(code[index])
            if index == operand_index:
                continue
            if opcode == op.CALL and c:
                after[index] = clearing(a + c - 1)
            elif opcode == op.SETLIST:
                operand_index = operand_index if c else index + 1
                if not b:  # it takes the results of a call
                    after[max(index, operand_index)] = clearing(a + 1)
            elif opcode == op.TFORLOOP:  # it takes the jump that follows, or skips it
                before[op.target_of(index + 1, code[index + 1])] = clearing(a + 3 + c)
                after[index + 1] = clearing(a + 3)
    return before, after


def complete(function: Prototype) -> None:
    """Gives each clearing instruction its last register and its line."""
    for part in in_parts(range(len(function.code))):
        for index in part:
            opcode, first, last, _ = fields(function.code[index])
            if opcode == op.LOADNIL and last == _END:
                function.code[index] = instruction(op.LOADNIL, first, function.registers - 1)
                function.lines[index] = -first
