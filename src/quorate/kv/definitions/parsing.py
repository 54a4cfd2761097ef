"""Argument parsers shared by several command families. Their error messages match Redis's."""

from collections.abc import Sequence

from quorate.kv.definitions.access import READ, WRITE, UsedKeys
from quorate.kv.definitions.syntax import as_keyword, parse_integer
from quorate.kv.errors import RefusedError
from quorate.protocol.integers import MAX_INTEGER


def syntax_error() -> RefusedError:
    """Returns the error for an unknown, misplaced or incomplete option."""
    return RefusedError("syntax error")


def parse_at_least(argument: bytes, least: int, error: str) -> int:
    """Parses an integer of at least `least`. Rejects anything else with the message `error`."""
    try:
        number = parse_integer(argument)
    except RefusedError:
        raise RefusedError(error) from None
    if number < least:
        raise RefusedError(error)
    return number


def parse_count(argument: bytes) -> int:
    """Returns how many members to pop: 0 or more."""
    return parse_at_least(argument, 0, "value is out of range, must be positive")


def parse_signed_count(argument: bytes) -> int:
    """Returns an integer that fits into 64 bits even when it is negated."""
    number = parse_integer(argument)
    if number < -MAX_INTEGER:
        raise RefusedError(
            f"value is out of range, value must between {-MAX_INTEGER} and {MAX_INTEGER}"
        )
    return number


def parse_numkeys(argument: bytes) -> int:
    """Returns how many keys follow: 1 or more."""
    return parse_at_least(argument, 1, "numkeys should be greater than 0")


def parse_either(argument: bytes, first: bytes, second: bytes) -> bool:
    """Returns True for the keyword `first` and False for `second`. Rejects anything else."""
    keyword = as_keyword(argument)
    if keyword not in (first, second):
        raise syntax_error()
    return keyword == first


def parse_multi_pop(
    arguments: Sequence[bytes], first: bytes, second: bytes
) -> tuple[Sequence[bytes], bool, int]:
    """Parses `numkeys key [key ...] <first | second> [COUNT count]`, of `LMPOP` and `ZMPOP`.

    Returns:
        The keys, whether the first end was chosen, and the count.
    """
    end = 1 + parse_numkeys(arguments[0])
    if end >= len(arguments):
        raise syntax_error()
    is_first = parse_either(arguments[end], first, second)
    count, options = 1, arguments[end + 1 :]
    if len(options) > 1 and options[0].upper() == b"COUNT":
        count = parse_at_least(options[1], 1, "count should be greater than 0")
        options = options[2:]
    if options:
        raise syntax_error()
    return arguments[1:end], is_first, count


def index_range(first: int, last: int, length: int) -> tuple[int, int]:
    """Converts inclusive indices to slice bounds; (0, 0) if the range is empty.

    Negative indices count from the end.
    """
    start = max(0, first + length) if first < 0 else first
    stop = min(length, 1 + (last + length if last < 0 else last))
    return (start, stop) if start < stop else (0, 0)


# ---------------------------------------------------------------------- `keys` of a `Command`


def keys_to_read(arguments: list[bytes]) -> UsedKeys:
    """Returns the keys of `NAME numkeys key [key ...]`, which are read."""
    return _counted_keys(arguments, 1, READ)


def keys_to_pop(arguments: list[bytes]) -> UsedKeys:
    """Returns the keys of `NAME numkeys key [key ...]`, which are read and changed."""
    return _counted_keys(arguments, 1, READ | WRITE)


def keys_to_pop_after_timeout(arguments: list[bytes]) -> UsedKeys:
    """Returns the keys of `NAME timeout numkeys key [key ...]`, which are read and changed."""
    return _counted_keys(arguments, 2, READ | WRITE)


def keys_to_store(arguments: list[bytes]) -> UsedKeys:
    """Returns the keys of `NAME destination numkeys key [key ...]`."""
    return [(arguments[1], WRITE), *_counted_keys(arguments, 2, READ)]


def keys_of_script(arguments: list[bytes]) -> UsedKeys:
    """Returns the keys of `NAME script numkeys [key ...]`. A name with `_RO` only reads them."""
    return _counted_keys(
        arguments, 2, READ if arguments[0].upper().endswith(b"_RO") else READ | WRITE
    )


def _counted_keys(arguments: list[bytes], position: int, rights: int) -> UsedKeys:
    """Returns the keys after `numkeys`.

    An invalid count yields no keys, because the command rejects it before touching any key.
    """
    try:
        stop = position + 1 + parse_numkeys(arguments[position])
    except RefusedError:
        return []
    return (
        [(key, rights) for key in arguments[position + 1 : stop]] if stop <= len(arguments) else []
    )


def parse_waitaof(numlocal: bytes, numreplicas: bytes, timeout: bytes) -> tuple[int, int]:
    """Validates `WAITAOF`'s arguments. Returns `numlocal` and the timeout in milliseconds."""
    local = parse_integer(numlocal)
    if local not in {0, 1}:
        raise RefusedError("value is out of range, value must between 0 and 1")
    parse_count(numreplicas)
    return local, parse_timeout_ms(timeout)


def parse_timeout_ms(argument: bytes) -> int:
    """Parses the timeout of `WAIT` or of a `BLOCK` option."""
    try:
        timeout_ms = parse_integer(argument)
    except RefusedError:
        raise RefusedError("timeout is not an integer or out of range") from None
    if timeout_ms < 0:
        raise RefusedError("timeout is negative")
    return timeout_ms
