"""Cuts whole requests out of a client's bytes where the core is interpreted.

An interpreter is slow at reading single bytes, as `resp_arrays` does. Here `bytes.split` cuts at
every line break, and each header is compared with the one that the next line would have. That takes
a third of the time. Compiled, it takes twice as long as `resp_arrays`, because it searches through
the values and makes an object of each header.
"""

LONGEST_BYTES = 4 * 1024
"""The most that is split in one call. It bounds the wasted work if a value has a line break."""

_COUNTS = {b"*%d" % count: count for count in range(1, LONGEST_BYTES // len(b"$0\r\n\r\n"))}
_HEADERS = [b"$%d" % length for length in range(LONGEST_BYTES)]


def split_lines(data: bytes, requests: list[list[bytes]], max_arguments: int) -> int:
    """Appends the leading whole arrays that have no line break in an argument.

    Args:
        data: at most `LONGEST_BYTES`, and no more than a request or an argument may have.
        requests: gets the arrays.
        max_arguments: a longer array is left to the caller.

    Returns:
        Where the appended arrays end.
    """
    lines = data.split(b"\r\n")
    unfinished = len(lines) - 1  # no line break follows the last line
    first = 0
    while first < unfinished:
        count = _COUNTS.get(lines[first], 0)
        end = first + 1 + 2 * count
        if not 0 < count <= max_arguments or end > unfinished:
            break
        arguments = lines[first + 2 : end : 2]
        header = first + 1
        for argument in arguments:
            if lines[header] != _HEADERS[len(argument)]:
                break
            header += 2
        if header < end:
            break
        requests.append(arguments)
        first = end
    return len(data) - len(b"\r\n".join(lines[first:]))
