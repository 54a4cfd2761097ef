"""Parses and validates calls against a one-line syntax in the style of Redis's documentation.

A line such as `SET key value [NX | XX] [GET] [EX seconds | PX milliseconds]` tells a node how many
arguments are allowed, where the keys are, which options exist and which are mutually exclusive, and
what `COMMAND DOCS` returns.

Upper-case words are literal keywords, and other words are argument names. Square brackets mark
optional parts. `key [key ...]` means one or more keys, and `<LEFT | RIGHT>` is a required choice.
"""

import re
import sys
from collections.abc import Iterator
from typing import Final, cast

from mypy_extensions import i64

from quorate.kv.definitions.arguments import INTEGERS, KEYS, UNIX_TIMES, Argument, parse_arguments
from quorate.kv.errors import RefusedError
from quorate.protocol.integers import is_integer, plain_number
from quorate.slices import PART_ITEMS, pause_point

Options = dict[str, bytes | int]
"""A call's options, by upper-case name. An option that takes no value maps to 1."""

_LONGEST_KEYWORD: Final = 32
_FIRST_SMALL_LETTER: Final = 97


def as_keyword(argument: bytes) -> bytes:
    """Converts an argument to upper case, unless it is too long to be a keyword."""
    length: i64 = len(argument)
    if length <= _LONGEST_KEYWORD:
        for position in range(length):  # compiled, this is several times faster than `upper`
            if argument[position] >= _FIRST_SMALL_LETTER:
                return argument.upper()
    return argument


def parse_integer(argument: bytes) -> int:
    """Parses a signed 64-bit integer, or raises `RefusedError`."""
    number = plain_number(argument)
    if number >= 0:  # by far the most frequent
        return number
    if argument.startswith(b"-") and (number := plain_number(argument[1:])) > 0:
        return -number
    if is_integer(argument):
        return int(argument)
    raise RefusedError("value is not an integer or out of range")


def _values(arguments: list[bytes], end: int) -> list[bytes | int]:
    """Copies the arguments between the name and `end`. There may be a million of them."""
    values = cast("list[bytes | int]", arguments[1:end])
    if end > PART_ITEMS:
        pause_point()
    return values


class _Option:
    """An option. Options in the same `group` are mutually exclusive."""

    def __init__(self, option: Argument, group: int) -> None:
        self.name = sys.intern(option.token)
        self.group_bit = 1 << group
        self.has_value = bool(option.name)
        self.is_integer = option.name in INTEGERS | UNIX_TIMES


class Syntax:
    """The parsed syntax of one command.

    Args:
        unknown_option: the error for an unknown option; `{}` stands for what was sent.
        is_raw: whether the command reads its arguments itself, and only their number is checked.
    """

    def __init__(
        self, text: str, unknown_option: str = "syntax error", *, is_raw: bool = False
    ) -> None:
        self.is_raw = is_raw
        self.text = text
        self._unknown_option = unknown_option
        tokens = re.findall(r"[\[\]|<>]|[^\s\[\]|<>]+", text)
        self.name: str = tokens[0].lower()
        self.arguments, rest = parse_arguments(tokens[1:])
        assert not rest, f"brackets in {text!r}"
        fixed = [argument for argument in self.arguments if not argument.is_optional]
        self._fixed = 1 + sum(argument.length for argument in fixed)
        may_vary = any(argument.is_optional or argument.is_multiple for argument in self.arguments)
        self.arity = -self._fixed if may_vary else self._fixed
        """The length of a call, including its name. A negative number is a minimum."""
        self.keys = self._find_keys()
        """Positions of the first and the last key, and the step between keys, as in `COMMAND`. The
        last one counts from the end if it is negative. All are 0 if there is no key."""
        self._step = next((each.length for each in self.arguments if each.is_multiple), 0)
        self._longest = 1 + sum(argument.length for argument in self.arguments)
        self._integers = [
            position
            for position, argument in enumerate(fixed, 1)
            if argument.name in INTEGERS | UNIX_TIMES
        ]
        self._options = dict(self._find_options())
        self.plain_length = 0 if self._integers and not is_raw else self._fixed
        """Any call of this length is valid; 0 if there is no such length."""

    def _find_keys(self) -> tuple[int, int, int]:
        position = 1
        first = last = step = 0
        for argument in self.arguments:
            if self.is_raw and (argument.name == "numkeys" or argument.token or argument.is_choice):
                break  # further keys have no fixed positions
            names = [part.name for part in argument.parts] or [argument.name]
            if last < 0 and not argument.is_optional:  # such as a timeout after the keys
                last -= argument.length
            elif names[0] in KEYS:
                first, last, step = first or position, position, len(names)
                if argument.is_multiple:
                    last = -1
            position += argument.length
        return first, last, step

    def _find_options(self) -> Iterator[tuple[bytes, _Option]]:
        for group, argument in enumerate(self.arguments):
            if argument.is_optional:
                for option in argument.parts if argument.is_choice else (argument,):
                    if option.token:
                        yield option.token.encode(), _Option(option, group)

    # ------------------------------------------------------------------ a call

    def parse(self, arguments: list[bytes]) -> tuple[list[bytes | int], Options]:
        """Returns the positional values and the options of a call, given as name and arguments.

        Raises:
            RefusedError: the call does not have this syntax.
        """
        given = len(arguments)
        if given == self.plain_length:
            return _values(arguments, given), {}
        self.check_length(arguments)
        if self.is_raw:
            return _values(arguments, given), {}
        if self._step:
            if (given - self._fixed) % self._step:
                raise self._wrong_number
        elif not self._options and given > self._longest:
            raise self._wrong_number
        options: Options = {}
        if self._options and given > self._fixed:
            options = self._parse_options(arguments)
            given = self._fixed
        values = _values(arguments, given)
        for position in self._integers:
            values[position - 1] = parse_integer(arguments[position])
        return values, options

    def keys_of(self, arguments: list[bytes]) -> list[bytes]:
        """Returns the keys of a call that has this syntax."""
        first, last, step = self.keys
        stop = last % len(arguments) + 1
        if step == 1:  # compiled, a slice without a step is several times faster
            return arguments[first:stop]
        return arguments[first:stop:step] if first else []

    def check_length(self, arguments: list[bytes]) -> None:
        """Rejects a call with the wrong number of arguments."""
        given = len(arguments)
        if given != self.arity if self.arity > 0 else given < -self.arity:
            raise self._wrong_number

    @property
    def _wrong_number(self) -> RefusedError:
        return RefusedError(f"wrong number of arguments for '{self.name}' command")

    def _parse_options(self, arguments: list[bytes]) -> Options:
        options: Options = {}
        position, count, chosen_groups = self._fixed, 0, 0
        while position < len(arguments):
            count += 1
            if count % PART_ITEMS == 0:  # options may repeat
                pause_point()
            option = self._find_option(arguments[position])
            if chosen_groups & option.group_bit and option.name not in options:
                raise RefusedError("syntax error")
            chosen_groups |= option.group_bit
            position += 1
            if not option.has_value:
                options[option.name] = 1
                continue
            if position == len(arguments):
                raise RefusedError("syntax error")
            value = arguments[position]
            options[option.name] = parse_integer(value) if option.is_integer else value
            position += 1
        return options

    def _find_option(self, argument: bytes) -> _Option:
        option = self._options.get(argument) or self._options.get(argument.upper())
        if option is None:
            raise RefusedError(self._unknown_option.format(argument.decode(errors="replace")))
        return option
