"""Passes arguments, commands and replies between a running Lua script and its Python `Host`.

The bridge also charges for these transfers, and converts between the sandbox's work units and the
host's steps.
"""

import hashlib
import mmap
from collections.abc import Callable
from typing import Any, Final

from mypy_extensions import i64

from quorate.kv.lua.conversion import (
    BYTES_PER_UNIT,
    EXACT,
    ITEM_BYTES,
    ITEM_UNITS,
    MAX_SINGLE_VALUES,
    TABLE_BYTES,
    Converter,
    Tables,
    add_slots,
    count_slots,
    lua_bytes,
    number_text,
)
from quorate.kv.lua.host import Host, LimitError, Rules
from quorate.kv.lua.similar_strings import HASHED_BYTES, SimilarStrings
from quorate.kv.parts import length_of_few
from quorate.protocol.replies import OK, ErrorReply, Reply, SimpleString
from quorate.slices import PART_ITEMS, pause_point

SPARE_BYTES: Final = 4 * 1024 * 1024
"""The memory checked before a run. Since level 7, more is checked when a script needs it."""
_SMALL_BYTES: Final = 64 * 1024
_RUN_UNITS: Final = 600
_ARGUMENT_UNITS: Final = 20
_CALL_UNITS: Final = 200
_WORD_UNITS: Final = 15
_INTEGER_UNITS: Final = 30
_DOUBLE_UNITS: Final = 500
_MAX_WORDS: Final = 1_000_000
_OK: Final = OK  # compiled code looks up an imported name at each use
_STATUS: Final = SimpleString

_Answer = tuple[object, ...]
"""The input of `receive` in `calls.lua`: a price, the reply's kind or None, and its values."""


def check_memory(size: float) -> None:
    """Raises `OSError` unless a script could get this much memory. No page is touched.

    If an allocation fails while lupa hands a value to Lua, the process hangs with the GIL held.
    """
    mmap.mmap(-1, int(size), flags=mmap.MAP_PRIVATE).close()


def too_much_memory(max_bytes: int) -> bytes:
    return (
        b"memory exceeds maximum allowed for a script (%d bytes): hold less at a time, or raise "
        b"maxmemory" % max_bytes
    )


class _WordsError(Exception):
    """A call's values do not form a command. The argument is the error text for the script."""


class Bridge:
    """Serves one script run at a time, between `open` and `close`.

    Args:
        make_room: takes a large reply's size, and returns whether it fits in the script's memory.
    """

    __deletable__ = ("_host",)  # for mypyc
    _host: Host

    def __init__(
        self,
        rules: Rules,
        tables: Tables,
        strings: SimilarStrings,
        make_room: Callable[[int], bool],
    ) -> None:
        self._raised: BaseException | None = None
        self._tables = tables
        self._strings = strings
        self._make_room = make_room
        self._units_per_step = rules.units_per_step
        self._counts_memory = rules.counts_memory
        self._has_shortcuts = rules.has_shortcuts
        self._max_steps = self._word_units = self._command_units = self._reply_bytes = 0
        self._resp = 2

    def open(self, host: Host) -> int:
        """Begins a run. Returns its budget in units."""
        self._host, self._max_steps, self._command_units = host, host.max_steps, 0
        self._resp = 2
        steps: i64 = self._max_steps - host.steps  # compiled, this makes the multiplication fast
        return steps * self._units_per_step

    def close(self) -> BaseException | None:
        """Ends a run. Returns the exception of its host, if there was one."""
        del self._host
        self._strings.clear()
        raised, self._raised = self._raised, None
        return raised

    def steps_at(self, left: int) -> int:
        """Returns the host's step count at the point where `left` units remain."""
        return self._max_steps - left // self._units_per_step

    def add_arguments(
        self, values: list[object], budget: int, keys: list[bytes], arguments: list[bytes]
    ) -> None:
        """Appends the budget that is left, and keys and arguments as `running.lua` takes them."""
        count, size = len(keys) + len(arguments), length_of_few(keys) + length_of_few(arguments)
        units = budget - _RUN_UNITS - _ARGUMENT_UNITS * count - size // BYTES_PER_UNIT
        self._reply_bytes = size + ITEM_BYTES * count
        if self._reply_bytes > _SMALL_BYTES and self._counts_memory:
            if self._reply_bytes > self._host.max_bytes:
                raise LimitError(too_much_memory(self._host.max_bytes).decode())
            check_memory(SPARE_BYTES + self._reply_bytes)
        units = self._pay_for_similar(self._pay_for_similar(units, keys), arguments)
        values.append(units)
        price, tables = budget - units, self._tables
        if units < 0:  # the run ends at once
            values.append(0)
        elif count > MAX_SINGLE_VALUES or price > tables.units_at_once:
            values.extend((None, tables.make(keys, price), tables.make(arguments, price)))
        else:
            values.append(count_slots(len(keys)))
            add_slots(values, keys)
            add_slots(values, arguments)

    def _pay_for_similar(self, units: int, texts: list[bytes]) -> int:
        """Charges for strings with colliding hashes, and returns the remaining units."""
        for text in texts:
            if units >= 0 and len(text) >= HASHED_BYTES:
                units -= self._strings.add(text)
                if self._reply_bytes > _SMALL_BYTES:
                    pause_point()
        return units

    # ------------------------------------------------------------------ for Lua

    def set_resp(self, version: int) -> None:
        """Chooses the version of RESP that shapes the replies to the commands of this run."""
        self._resp = version

    def call_in_resp(self, left: float, version: int, *values: object) -> _Answer:
        """Like `call`, for level 6, which passes the RESP version with each command."""
        self._resp = version
        return self.call(left, *values)

    def call(self, left: float, *values: object) -> _Answer:
        """Executes a command, if the remaining units cover the price of its arguments."""
        try:
            words = self._read_words(values)
        except _WordsError as refusal:
            return self._word_units, b"refused", refusal.args[0]
        return self.send(left, self._word_units, words)

    def send(self, left: float, units: int, words: list[bytes]) -> _Answer:
        """Like `call`, for arguments that are already converted and cost `units`."""
        budget = int(left)
        if units > budget and self._has_shortcuts:
            return units, None, None
        host = self._host
        host.steps = before = self.steps_at(budget - units)
        try:
            reply = host.call(words)
        except BaseException as error:  # the budget may run out before Lua propagates the error
            self._raised = error
            raise
        command_units = (host.steps - before) * self._units_per_step
        self._command_units += command_units
        return self._answer(reply, units + command_units, left)

    def may_call(self, left: float, *values: object) -> tuple[int, bool | None]:
        """Returns the price of the check, and the result of `Host.may_call`."""
        words, host = self._read_words(values), self._host
        host.steps = before = self.steps_at(int(left))
        may = host.may_call(words)
        return self._word_units + (host.steps - before) * self._units_per_step, may

    def check_call(self, left: float, *values: object) -> _Answer:
        """Like `may_call`, but returns the result in the same format as `call`."""
        try:
            units, may = self.may_call(left, *values)
        except _WordsError as refusal:
            return self._word_units, b"refused", refusal.args[0]
        if may is None:
            return units, b"refused", b"Invalid command passed to redis.acl_check_cmd()"
        return units, None, may

    def checkpoint(self) -> tuple[int, int]:
        """May pause. Returns the units spent on commands so far, and the bytes passed to Lua."""
        pause_point()
        return self._command_units, self._reply_bytes

    def seed(self) -> int:
        """Returns a 48-bit seed. It is hashed, since adjacent seeds would give related numbers."""
        return int.from_bytes(hashlib.sha256(str(self._host.seed).encode()).digest()[:6])

    def log(self, severity: int, text: bytes) -> None:
        self._host.log(severity, text)

    def _read_words(self, values: tuple[Any, ...]) -> list[bytes]:
        """Returns strings and numbers as a command, and sets `_word_units` to their price."""
        words: list[bytes] = []
        units = _CALL_UNITS + _WORD_UNITS * len(values)
        is_valid = True
        for value in values:
            if type(value) is bytes:
                units += len(value) // BYTES_PER_UNIT
                words.append(value)
            elif type(value) is int and -EXACT < value < EXACT:
                units += _INTEGER_UNITS
                words.append(b"%d" % value)
            elif type(value) is float or type(value) is int:
                units += _DOUBLE_UNITS
                words.append(number_text(float(value)))
            else:
                is_valid = False
            if len(words) % PART_ITEMS == PART_ITEMS - 1:
                pause_point()
        self._word_units = units if self._has_shortcuts else 0
        if not is_valid:
            raise _WordsError(b"Lua redis lib command arguments must be strings or integers")
        if not words:
            raise _WordsError(b"Please specify at least one argument for this redis lib call")
        if len(words) > _MAX_WORDS:
            text = b"a command of a script has at most %d words: send it in parts" % _MAX_WORDS
            raise _WordsError(text)
        return words

    def _answer(self, reply: Reply, units: int, left: float) -> _Answer:
        if type(reply) is int:
            return units, None, float(reply)
        if reply is None:
            return units + ITEM_UNITS, None, None if self._resp == 3 else False
        if reply is _OK or (type(reply) is _STATUS and reply == _OK):
            return units, b"ok", b"OK"
        if type(reply) is list and (quick := self._answer_with_words(reply, units, left)):
            return quick
        size = ITEM_BYTES + len(reply) if type(reply) is bytes else lua_bytes(reply)
        if size > _SMALL_BYTES and self._counts_memory and not self._make_room(size):
            return units, None, None
        self._reply_bytes += size
        if type(reply) is bytes:
            return units + len(reply) // BYTES_PER_UNIT + self._strings.add(reply), None, reply
        converter = Converter(self._tables, self._strings, left - units, self._resp)
        value = (
            converter.convert_to_list(reply) if self._has_shortcuts else converter.convert(reply)
        )
        self._command_units += converter.units
        units += converter.units
        if type(value) is list:
            answer: list[object] = [units, b"array"]
            add_slots(answer, value)
            return tuple(answer)
        return units, b"err" if type(reply) is ErrorReply else None, value

    def _answer_with_words(self, items: list[Any], units: int, left: float) -> _Answer | None:
        """A single-pass fast path of `_answer`, for a few short strings and nulls."""
        count = len(items)
        if count > MAX_SINGLE_VALUES or self._resp == 3 or not self._has_shortcuts:
            return None
        answer: list[object] = [None] * (2 + count_slots(count))
        price, size = ITEM_UNITS * (1 + count), TABLE_BYTES + ITEM_BYTES * count
        for index in range(count):
            item = items[index]
            if type(item) is bytes and len(item) < HASHED_BYTES:
                price, size = price + len(item) // BYTES_PER_UNIT, size + len(item)
                answer[2 + index] = item
            elif item is None:
                answer[2 + index] = False
            else:
                return None
        if units + price > left:
            return None
        self._command_units += price
        self._reply_bytes += size
        answer[0], answer[1] = units + price, b"array"
        return tuple(answer)
