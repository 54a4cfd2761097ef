"""The syntax of a command, from one line as in the documentation of Redis.

`SET key value [NX | XX] [GET] [EX seconds | PX milliseconds]` says all that a server has to know:
how many arguments there may be, where the keys are, which options exist and exclude each other, and
what `COMMAND DOCS` answers.

Words in capitals are sent as they are, the others are names of arguments. What is in brackets may
be missing. `key [key ...]` stands for one or several, `<LEFT | RIGHT>` for one of both.
"""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple, cast

from quorate.kv.errors import CommandError
from quorate.kv.table.arguments import DATES, INTEGERS, KEYS, parse_arguments
from quorate.protocol.integers import MAX_INTEGER, matches_integer
from quorate.slices import PART_ITEMS, pause_point

_SAFE_DIGITS: Final = 18
_ZERO: Final = 48

Options = dict[str, bytes | int]
"""The options of a call, by their names in capitals; one without a value has the value 1."""


def parse_integer(argument: bytes) -> int:
    """Returns a signed integer of 64 bits.

    Raises:
        CommandError: the argument is none.
    """
    length = len(argument)
    if length <= _SAFE_DIGITS and argument.isdigit() and (length == 1 or argument[0] != _ZERO):
        return int(argument)  # by far the most frequent
    if matches_integer(argument) and -MAX_INTEGER - 1 <= (number := int(argument)) <= MAX_INTEGER:
        return number
    raise CommandError("value is not an integer or out of range")


def _arguments(words: list[bytes], end: int) -> list[bytes | int]:
    """Returns the words between the name and `end`. There may be a million: it copies them once."""
    arguments = cast("list[bytes | int]", words[1:end])
    if end > PART_ITEMS:
        pause_point()
    return arguments


class _Option(NamedTuple):
    """An option: the group of those that exclude each other, and the name of its value."""

    group: int
    value: str


class Syntax:
    """The parsed syntax of one command.

    Args:
        text: as in the documentation of Redis.
        unknown_option: the error for one; `{}` stands for what was sent.
        is_raw: whether the command reads its arguments itself, and only their number is checked.

    Attributes:
        text: the line that it was made from.
        name: of the command, in lower case.
        arguments: after the name.
        arity: how many words a call has, its name included; negative: at least that many.
        plain_length: a call of this many words is right whatever they are; 0 if there is no such.
        keys: positions of the first and the last key, and from one to the next, as in `COMMAND`.
            The last one counts from the end if it is negative. All are 0 if there is no key.
    """

    def __init__(
        self, text: str, unknown_option: str = "syntax error", *, is_raw: bool = False
    ) -> None:
        self._is_raw = is_raw
        self.text = text
        self._unknown_option = unknown_option
        words = re.findall(r"[\[\]|<>]|[^\s\[\]|<>]+", text)
        self.name: str = words[0].lower()
        self.arguments, rest = parse_arguments(words[1:])
        assert not rest, f"brackets in {text!r}"
        fixed = [argument for argument in self.arguments if not argument.is_optional]
        self._fixed = 1 + sum(argument.length for argument in fixed)
        may_vary = any(argument.is_optional or argument.is_multiple for argument in self.arguments)
        self.arity = -self._fixed if may_vary else self._fixed
        self.keys = self._find_keys()
        self._step = next((each.length for each in self.arguments if each.is_multiple), 0)
        self._longest = 1 + sum(argument.length for argument in self.arguments)
        self._integers = [
            position
            for position, argument in enumerate(fixed, 1)
            if argument.name in INTEGERS | DATES
        ]
        self._options = dict(self._find_options())
        self.plain_length = 0 if self._integers and not is_raw else self._fixed

    def _find_keys(self) -> tuple[int, int, int]:
        position = 1
        first = last = step = 0
        for argument in self.arguments:
            if self._is_raw and (
                argument.name == "numkeys" or argument.token or argument.is_choice
            ):
                break  # further keys have no fixed positions
            names = [part.name for part in argument.parts] or [argument.name]
            if names[0] in KEYS:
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
                        yield option.token.encode(), _Option(group, option.name)

    # ------------------------------------------------------------------ a call

    def parse(self, words: list[bytes]) -> tuple[list[bytes | int], Options]:
        """Returns the arguments of a call in order, and its options.

        Args:
            words: the name of the command and its arguments.

        Raises:
            CommandError: the call does not have this syntax.
        """
        given = len(words)
        if given == self.plain_length:
            return _arguments(words, given), {}
        self.check_length(words)
        if self._is_raw:
            return _arguments(words, given), {}
        if self._step:
            if (given - self._fixed) % self._step:
                raise self._wrong_number
        elif not self._options and given > self._longest:
            raise self._wrong_number
        options: Options = {}
        if self._options and given > self._fixed:
            options = self._parse_options(words[self._fixed :])
            given = self._fixed
        arguments = _arguments(words, given)
        for position in self._integers:
            arguments[position - 1] = parse_integer(words[position])
        return arguments, options

    def keys_of(self, words: list[bytes]) -> list[bytes]:
        """Returns the keys of a call that has this syntax."""
        first, last, step = self.keys
        return words[first : last % len(words) + 1 : step] if first else []

    def check_length(self, words: list[bytes]) -> None:
        """Refuses a wrong number of arguments."""
        given = len(words)
        if given != self.arity if self.arity > 0 else given < -self.arity:
            raise self._wrong_number

    @property
    def _wrong_number(self) -> CommandError:
        return CommandError(f"wrong number of arguments for '{self.name}' command")

    def _parse_options(self, words: list[bytes]) -> Options:
        options: Options = {}
        chosen: dict[int, bytes] = {}
        rest = iter(words)
        for number, word in enumerate(rest, 1):
            if number % PART_ITEMS == 0:  # options may repeat
                pause_point()
            token = word.upper()
            option = self._options.get(token)
            if option is None:
                raise CommandError(self._unknown_option.format(word.decode(errors="replace")))
            if chosen.setdefault(option.group, token) != token:
                raise CommandError("syntax error")
            if not option.value:
                options[token.decode()] = 1
                continue
            value = next(rest, None)
            if value is None:
                raise CommandError("syntax error")
            is_integer = option.value in INTEGERS or option.value in DATES
            options[token.decode()] = parse_integer(value) if is_integer else value
        return options
