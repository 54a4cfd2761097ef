"""The request parser's fast path for builds that are not compiled with mypyc.

`resp_arrays` reads single bytes, which is slow in the interpreter. This module instead calls
`bytes.split` on the line breaks, and checks each header against the length of the next line.
Interpreted, that takes a third of the time. Compiled, it takes twice as long as `resp_arrays`,
because it scans the values and creates an object for each header.
"""

LONGEST_BYTES = 4 * 1024
"""The most bytes split per call, which bounds the wasted work if a value contains a line break."""

_COUNTS = {b"*%d" % count: count for count in range(1, LONGEST_BYTES // len(b"$0\r\n\r\n"))}
_HEADERS = [b"$%d" % length for length in range(LONGEST_BYTES)]


def split_lines(data: bytes, requests: list[list[bytes]], max_arguments: int) -> int:
    """Appends the leading complete arrays whose arguments contain no line break.

    Args:
        data: at most `LONGEST_BYTES`, and within the size limits for a request and an argument.
        requests: the list to append to.
        max_arguments: a longer array is left to the caller.

    Returns:
        The offset at which the appended arrays end.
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
