"""Reads and writes Redis's string format for HyperLogLogs.

The header consists of `HYLL`, a byte that selects the form, three unused bytes, and an eight-byte
little-endian cached estimate. The estimate's highest bit marks it as stale.

The *dense* form uses six bits per register, least significant first. The *sparse* form has one code
for each run of equal registers, and stores lengths and ranks minus 1:

    00llllll             up to 64 empty registers
    01llllll llllllll    up to 16,384 empty registers: a *long* code
    1rrrrrll             up to 4 registers with a rank up to 32
"""

import binascii
import re
from itertools import islice
from typing import Final

from quorate.kv.commands.strings.hyperloglog_estimate import REGISTERS
from quorate.kv.errors import RefusedError

_MAGIC: Final = b"HYLL"
_FORM: Final = 4
_CACHE: Final = 8
_HEADER_BYTES: Final = 16
_DENSE: Final = 0
_SPARSE: Final = 1
_OUTDATED: Final = 0x80

DENSE_BYTES: Final = _HEADER_BYTES + REGISTERS * 6 // 8
MAX_SPARSE_BYTES: Final = 3000
"""Larger strings become dense. This is Redis's default, and is frozen as part of level 5."""
_MAX_SPARSE_RANK: Final = 32
_MAX_RANK_RUN: Final = 4
_JOINED_CODES: Final = 5
_SKIPPED_CODES: Final = 256

EMPTY: Final = _MAGIC + bytes([_SPARSE]) + bytes(10) + bytes([_OUTDATED]) + b"\x7f\xff"

_RUNS: Final = (
    [bytes(length) for length in range(1, 65)]
    + [b""] * 64
    + [bytes([rank]) * length for rank in range(1, 33) for length in range(1, 5)]
)
"""The run of registers that a code represents, by its first byte; empty for a long code."""
_LENGTHS: Final = bytes(map(len, _RUNS))
_CODES: Final = {run: bytes([code]) for code, run in enumerate(_RUNS) if run}
_split_at_long_codes: Final = re.compile(rb"([\x40-\x7f].?)", re.DOTALL).split
_find_runs: Final = re.compile(rb"\x00+|(.)\1{0,3}", re.DOTALL).finditer

# Base64 turns groups of six bits into bytes, highest first. So it decodes a reversed dense string.
_BASE64: Final = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_FROM_BASE64: Final = bytes.maketrans(_BASE64, bytes(range(64)))
_TO_BASE64: Final = bytes.maketrans(bytes(range(64)), _BASE64)
_SPARSE_RANKS: Final = bytes(range(_MAX_SPARSE_RANK + 1))


def _corrupted() -> RefusedError:
    return RefusedError("Corrupted HLL object detected", code="INVALIDOBJ")


def check_header(string: bytes | bytearray) -> None:
    """Rejects a string that is not a HyperLogLog. The other functions rely on this check."""
    if (
        len(string) < _HEADER_BYTES
        or not string.startswith(_MAGIC)
        or string[_FORM] > _SPARSE
        or (is_dense(string) and len(string) != DENSE_BYTES)
    ):
        raise RefusedError("Key is not a valid HyperLogLog string value.", code="WRONGTYPE")
    if len(string) > _HEADER_BYTES + 2 * REGISTERS:
        raise _corrupted()


def is_dense(string: bytes | bytearray) -> bool:
    return string[_FORM] == _DENSE


def count_long_codes(string: bytes | bytearray) -> int:
    """Returns an upper bound for the number of long codes in a sparse string."""
    return string.translate(_LENGTHS).count(0)


def cached_estimate(string: bytes | bytearray) -> int | None:
    """Returns the estimate cached by a Redis server; None if it is stale."""
    if string[_HEADER_BYTES - 1] & _OUTDATED:
        return None
    return int.from_bytes(string[_CACHE:_HEADER_BYTES], "little")


# ---------------------------------------------------------------------- all registers


def decode(string: bytes | bytearray) -> bytes:
    """Returns the registers, one byte for each."""
    body = bytes(string[_HEADER_BYTES:])
    if is_dense(string):
        return binascii.b2a_base64(body[::-1], newline=False).translate(_FROM_BASE64)[::-1]
    registers = bytearray()
    for number, codes in enumerate(_split_at_long_codes(body)):
        if number % 2:
            registers += bytes(_long_length(codes, 0))
        else:
            registers += b"".join([_RUNS[code] for code in codes])
        if len(registers) > REGISTERS:
            break
    if len(registers) != REGISTERS:
        raise _corrupted()
    return bytes(registers)


def encode(registers: bytes, old: bytes | bytearray, *, may_be_sparse: bool) -> bytes:
    """Returns a string with these registers, to replace an old one."""
    header = bytearray(old[:_HEADER_BYTES])
    header[-1] |= _OUTDATED
    if may_be_sparse and not registers.translate(None, _SPARSE_RANKS):
        body = b"".join([_code(run[0]) for run in islice(_find_runs(registers), MAX_SPARSE_BYTES)])
        if _HEADER_BYTES + len(body) <= MAX_SPARSE_BYTES:
            header[_FORM] = _SPARSE
            return bytes(header) + body
    header[_FORM] = _DENSE
    return bytes(header) + binascii.a2b_base64(registers[::-1].translate(_TO_BASE64))[::-1]


def _code(run: bytes) -> bytes:
    return (0x4000 | len(run) - 1).to_bytes(2) if len(run) > 64 else _CODES.get(run, b"")


def _long_length(string: bytes | bytearray, position: int) -> int:
    if position + 1 == len(string):
        raise _corrupted()
    return ((string[position] & 0x3F) << 8 | string[position + 1]) + 1


# ---------------------------------------------------------------------- one register


def dense_rank(string: bytes | bytearray, register: int) -> int:
    position, shift = _HEADER_BYTES + 6 * register // 8, 6 * register % 8
    bits = string[position] | string[position + 1] << 8 if shift > 2 else string[position]
    return bits >> shift & 0x3F


def raise_rank(string: bytearray, register: int, rank: int) -> bool:
    """Gives a register at least this rank. Returns whether that has changed the string."""
    has_changed = (_raise_dense if is_dense(string) else _raise_sparse)(string, register, rank)
    if has_changed:
        string[_HEADER_BYTES - 1] |= _OUTDATED
    return has_changed


def _raise_dense(string: bytearray, register: int, rank: int) -> bool:
    old = dense_rank(string, register)
    if old >= rank:
        return False
    position, flipped = _HEADER_BYTES + 6 * register // 8, (old ^ rank) << 6 * register % 8
    string[position] ^= flipped & 0xFF
    if flipped > 0xFF:
        string[position + 1] ^= flipped >> 8
    return True


def _raise_sparse(string: bytearray, register: int, rank: int) -> bool:
    previous, position, offset = _find_code(string, register)
    run, size = _RUNS[string[position]], 1
    if not run:
        run, size = bytes(_long_length(string, position)), 2
    if run[0] >= rank:
        return False
    if rank <= _MAX_SPARSE_RANK:
        codes = _code(run[:offset]) + _code(bytes([rank])) + _code(run[offset + 1 :])
        if len(codes) <= size or len(string) + len(codes) - size <= MAX_SPARSE_BYTES:
            string[position : position + size] = codes
            _join_runs(string, previous)
            return True
    string[:] = encode(decode(string), string, may_be_sparse=False)
    return _raise_dense(string, register, rank)


def _find_code(string: bytearray, register: int) -> tuple[int, int, int]:
    """Returns the positions of the previous and the register's code, and the offset in its run."""
    lengths = bytes(string).translate(_LENGTHS)
    previous = position = _HEADER_BYTES
    offset, stride = register, _SKIPPED_CODES
    while position < len(lengths):
        if lengths[position]:  # short codes are skipped many at a time
            skipped = lengths[position : position + stride].partition(b"\0")[0]
            length, end = sum(skipped), position + len(skipped)
            last = end - 1
        else:
            length, end, last = _long_length(string, position), position + 2, position
        if length <= offset:
            previous, position, offset = last, end, offset - length
        elif last == position:
            return previous, position, offset
        else:
            stride = (end - position) // 2
    raise _corrupted()


def _join_runs(string: bytearray, position: int) -> None:
    """Merges equal-rank runs near a change exactly as Redis does, to produce identical bytes."""
    for _ in range(_JOINED_CODES):
        if position + 1 >= len(string):
            return
        run = _RUNS[string[position]]
        both = run + _RUNS[string[position + 1]]
        if 0 < len(run) < len(both) <= _MAX_RANK_RUN and both[0] == both[-1] != 0:
            string[position : position + 2] = _code(both)
        else:
            position += 1 if run else 2
