"""Parses a command's syntax line into a tree of `Argument`s.

`syntax` explains the notation, and validates calls against it.
"""

import msgspec

INTEGERS = frozenset(
    {
        *("count", "db", "decrement", "destination-db", "end", "increment", "index"),
        *("milliseconds", "seconds", "start"),
    }
)
"""Arguments with these names are integers, and so are the `UNIX_TIMES`."""

UNIX_TIMES = frozenset({"unix-time-milliseconds", "unix-time-seconds"})

KEYS = frozenset({"destination", "destkey", "key", "key1", "key2", "newkey", "source"})


class Argument(msgspec.Struct, frozen=True, kw_only=True):
    """One argument, or a group of them."""

    name: str
    token: str = ""
    """The upper-case keyword that introduces the argument; empty if there is none."""
    is_optional: bool = False
    is_multiple: bool = False
    """Whether it may be repeated."""
    is_choice: bool = False
    """Whether only one of `parts` may be given."""
    parts: tuple[Argument, ...] = ()

    @property
    def type(self) -> str:
        """The type, as `COMMAND DOCS` names it."""
        if self.parts:
            return "oneof" if self.is_choice else "block"
        if not self.name:
            return "pure-token"
        if self.name in UNIX_TIMES:
            return "unix-time"
        if self.name in INTEGERS:
            return "integer"
        if self.name in KEYS:
            return "key"
        return "pattern" if self.name == "pattern" else "string"

    @property
    def length(self) -> int:
        """The minimum number of words that this argument takes up in a call."""
        if self.is_choice:
            return min(part.length for part in self.parts)
        own = sum(part.length for part in self.parts) if self.parts else int(bool(self.name))
        return own + bool(self.token)


def parse_arguments(words: list[str]) -> tuple[tuple[Argument, ...], list[str]]:
    """Parses up to `|`, `]`, `>` or the end. Returns the arguments and the remaining words."""
    found: list[Argument] = []
    while words and words[0] not in {"|", "]", ">"}:
        word, *words = words
        if word == "<":
            choice, words = _parse_brackets(words)
            found.append(msgspec.structs.replace(choice, is_optional=False))
        elif word == "[":
            optional, words = _parse_brackets(words)
            repeated = optional.parts or (optional,)
            names = [argument.name for argument in repeated]
            if optional.is_multiple and names == [each.name for each in found[-len(names) :]]:
                token = found[-len(names)].token
                several = msgspec.structs.replace(optional, is_optional=False, token=token)
                found[-len(names) :] = [several]
            else:
                found.append(optional)
        elif not word.isupper():
            found.append(Argument(name=word))
        elif words and words[0] not in {"|", "]", "[", "<", ">"} and not words[0].isupper():
            found.append(Argument(name=words.pop(0), token=word))
        else:
            found.append(Argument(name="", token=word))
    return tuple(found), words


def _parse_brackets(words: list[str]) -> tuple[Argument, list[str]]:
    """Parses up to the closing bracket."""
    choices: list[Argument] = []
    separator = "|"
    while separator == "|":
        arguments, (separator, *words) = parse_arguments(words)
        if arguments[-1].name == "...":
            several = _group(arguments[:-1])
            return msgspec.structs.replace(several, is_optional=True, is_multiple=True), words
        choices.append(_group(arguments))
    if len(choices) > 1:
        return Argument(name="", is_optional=True, is_choice=True, parts=tuple(choices)), words
    return msgspec.structs.replace(choices[0], is_optional=True), words


def _group(arguments: tuple[Argument, ...]) -> Argument:
    return arguments[0] if len(arguments) == 1 else Argument(name="", parts=arguments)
