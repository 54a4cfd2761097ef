"""Reads and writes Lua 5.1 bytecode in this platform's dump format (`ldump.c`, `lopcodes.h`)."""

import struct
from array import array
from dataclasses import dataclass
from typing import Final

from quorate.slices import pause_point

MOVE, LOADK, LOADBOOL, LOADNIL, GETUPVAL, GETGLOBAL, GETTABLE, SETGLOBAL, SETUPVAL = range(9)
SETTABLE, NEWTABLE, SELF, ADD, SUB, MUL, DIV, MOD, POW, UNM, NOT, LEN, CONCAT = range(9, 22)
JMP, EQ, LT, LE, TEST, TESTSET, CALL, TAILCALL, RETURN, FORLOOP, FORPREP = range(22, 33)
TFORLOOP, SETLIST, CLOSE, CLOSURE, VARARG = range(33, 38)

OPCODE_MASK: Final = 63
CONSTANT: Final = 256
"""Operands at or above this value refer to constants rather than registers."""
WIDE_SHIFT: Final = 14
JUMP_BIAS: Final = 131_071

_HEADER_BYTES: Final = 12
_NIL, _BOOLEAN, _NUMBER, _STRING = 0, 1, 3, 4
_CONSTANT_BYTES: Final = {_NIL: 0, _BOOLEAN: 1, _NUMBER: 8}
_INT: Final = struct.Struct("i")
_SIZE: Final = struct.Struct("N")
_RANGE: Final = struct.Struct("ii")


def instruction(opcode: int, a: int, b: int = 0, c: int = 0) -> int:
    return opcode | a << 6 | c << 14 | b << 23


def wide(opcode: int, a: int, operand: int) -> int:
    return opcode | a << 6 | operand << WIDE_SHIFT


def jump(distance: int) -> int:
    return wide(JMP, 0, distance + JUMP_BIAS)


def fields(word: int) -> tuple[int, int, int, int]:
    """Decodes an instruction into the arguments of `instruction`."""
    return word & OPCODE_MASK, word >> 6 & 255, word >> 23, word >> 14 & 511


def encode_constant(value: bytes | float) -> bytes:
    if isinstance(value, bytes):
        return bytes([_STRING]) + _SIZE.pack(len(value) + 1) + value + b"\0"
    return struct.pack("=Bd", _NUMBER, value)


def is_number(constant: bytes) -> bool:
    return constant[0] == _NUMBER


@dataclass(slots=True)
class Prototype:
    """A compiled function. Fields of the type bytes are still encoded."""

    origin: bytes
    upvalues: int
    parameters: int
    vararg_flags: int
    registers: int
    code: list[int]
    constants: list[bytes]
    children: list[Prototype]
    lines: list[int]
    variables: list[tuple[bytes, int, int]]
    upvalue_names: list[bytes]

    def set_last_line(self, number: int) -> None:
        """Sets what `debug.getinfo` gives as `lastlinedefined`."""
        self.origin = self.origin[: -_INT.size] + _INT.pack(number)

    def encode(self) -> bytes:
        variables = [name + _RANGE.pack(start, end) for name, start, end in self.variables]
        parts = (
            self.origin,
            bytes([self.upvalues, self.parameters, self.vararg_flags, self.registers]),
            array("I", [len(self.code), *self.code]).tobytes(),
            _counted(self.constants),
            _counted([child.encode() for child in self.children]),
            array("I", [len(self.lines), *self.lines]).tobytes(),
            _counted(variables),
            _counted(self.upvalue_names),
        )
        return b"".join(parts)


def _counted(parts: list[bytes]) -> bytes:
    return _INT.pack(len(parts)) + b"".join(parts)


class TooComplexError(Exception):
    """A script is too complex to compile. The message gives the reason."""


def too_much_code() -> TooComplexError:
    return TooComplexError("too much code: split it, or pass its data as arguments")


class CompileWork:
    """Counts the steps of compiling one script. It may pause."""

    _STEPS_PER_PAUSE: Final = 5_000

    def __init__(self, max_steps: int) -> None:
        self.steps = 0
        self._max_steps = max_steps
        self._paused_at = 0

    def spend(self, steps: int) -> None:
        self.steps += steps
        if self.steps > self._max_steps:
            raise too_much_code()
        if self.steps > self._paused_at + self._STEPS_PER_PAUSE:
            self._paused_at = self.steps
            pause_point()


class Reader:
    """Parses the output of `string.dump`."""

    _MAX_DEPTH: Final = 32
    _FUNCTION_STEPS: Final = 200
    _ITEM_STEPS: Final = 6

    def __init__(self, dump: bytes, work: CompileWork) -> None:
        self._dump = dump
        self._work = work
        self._offset = 0
        self.header = self._take(_HEADER_BYTES)

    def function(self, depth: int = 0) -> Prototype:
        if depth > self._MAX_DEPTH:
            raise TooComplexError(f"functions are nested more than {self._MAX_DEPTH} deep")
        self._work.spend(self._FUNCTION_STEPS)
        origin = self._string() + self._take(_RANGE.size)
        upvalues, parameters, vararg_flags, registers = self._take(4)
        return Prototype(
            origin,
            upvalues,
            parameters,
            vararg_flags,
            registers,
            code=self._words(),
            constants=[self._constant() for _ in self._items()],
            children=[self.function(depth + 1) for _ in self._items()],
            lines=self._words(),
            variables=[(self._string(), self._int(), self._int()) for _ in self._items()],
            upvalue_names=[self._string() for _ in self._items()],
        )

    def _take(self, length: int) -> bytes:
        self._offset += length
        return self._dump[self._offset - length : self._offset]

    def _int(self) -> int:
        return int(_INT.unpack(self._take(_INT.size))[0])

    def _items(self) -> range:
        count = self._int()
        self._work.spend(self._ITEM_STEPS * count)
        return range(count)

    def _words(self) -> list[int]:
        return array("I", self._take(_INT.size * self._int())).tolist()

    def _string(self) -> bytes:
        return self._take(_SIZE.size + _SIZE.unpack_from(self._dump, self._offset)[0])

    def _constant(self) -> bytes:
        kind = self._take(1)
        if kind[0] == _STRING:
            return kind + self._string()
        return kind + self._take(_CONSTANT_BYTES[kind[0]])
