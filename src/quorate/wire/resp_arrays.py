"""The request parser's fast path, which extracts complete RESP requests and arguments.

These loops keep no state and report no errors. They stop before anything that is incomplete,
malformed or over a limit, and leave it to `resp_arriving`. They also stop at a number larger than
the buffer, so all numbers fit in `i64`, which mypyc compiles to machine integers.
"""

from typing import Final

from mypy_extensions import i64

STAR: Final = 0x2A
DOLLAR: Final = 0x24
_ZERO: Final = 0x30
_CR: Final = 0x0D
_LF: Final = 0x0A


def split_requests(
    data: bytes,
    position: i64,
    requests: list[list[bytes]],
    max_arguments: i64,
    max_bulk_bytes: i64,
    max_request_bytes: i64,
) -> i64:
    """Appends the complete arrays that start at `position` to `requests`. Returns their end."""
    size: i64 = len(data)
    while position < size and data[position] == STAR:
        stop = size if size - position <= max_request_bytes else position + max_request_bytes
        count, start = _read_header(data, position, stop)
        if not 0 < count <= max_arguments:
            break
        arguments: list[bytes] = []
        end = split_arguments(data, start, stop, arguments, count, max_bulk_bytes)
        if len(arguments) < count:
            break
        requests.append(arguments)
        position = end
    return position


def split_arguments(
    data: bytes, position: i64, stop: i64, arguments: list[bytes], count: i64, longest: i64
) -> i64:
    """Appends at most `count` bulk strings of `data[position:stop]`; returns where they end."""
    while count and position < stop and data[position] == DOLLAR:
        length, start = _read_header(data, position, stop)
        end = start + length
        if not 0 <= length <= longest or end + 2 > stop or data[end] != _CR or data[end + 1] != _LF:
            break
        arguments.append(data[start:end])
        position = end + 2
        count -= 1
    return position


def _read_header(data: bytes, position: i64, stop: i64) -> tuple[i64, i64]:
    """Returns the number after a type byte, and the start of the next line.

    The number is -1 unless the line is complete and contains only digits, with no leading zero.
    """
    position += 2
    if position + 1 >= stop:
        return -1, position
    number: i64 = data[position - 1] - _ZERO
    if not 0 <= number <= 9:
        return -1, position
    while data[position] != _CR:
        digit: i64 = data[position] - _ZERO
        position += 1
        if not 0 <= digit <= 9 or not 0 < number <= stop or position + 1 >= stop:
            return -1, position
        number = 10 * number + digit
    if data[position + 1] != _LF:
        return -1, position
    return number, position + 2
