"""Finds the replies in bytes that this node has encoded."""

from collections.abc import Iterator

from quorate.wire.resp_patterns import SMALL_REPLIES, match_small_replies


def end_of_replies(data: bytes, end: int, missing: int) -> int:
    """Skips `missing` encoded replies, starting at offset `end`; returns the offset after them."""
    singly = 0  # lines until the next attempt to match many
    while missing:
        if not singly and missing >= SMALL_REPLIES:
            run = match_small_replies(data, end)
            if run is not None:
                end, missing = run.end(), missing - SMALL_REPLIES
                continue
            singly = SMALL_REPLIES
        line_end = data.index(b"\n", end) + 1
        line = data[end:line_end]
        end, missing, singly = line_end, missing - 1, max(0, singly - 1)
        match line[:1]:
            case b"$" if int(line[1:]) >= 0:
                end += int(line[1:]) + 2
            case b"*" | b"~":
                missing += max(0, int(line[1:]))
            case b"%":
                missing += 2 * int(line[1:])
            case _:
                pass
    return end


def split_replies(data: bytes) -> Iterator[bytes]:
    """Yields each of the encoded replies."""
    end = 0
    while end < len(data):
        begin, end = end, end_of_replies(data, end, 1)
        yield data[begin:end]


def errors_in(data: bytes) -> Iterator[bytes]:
    """Yields the errors in encoded replies, those inside of arrays too."""
    end = 0
    while end < len(data):
        line_end = data.index(b"\n", end) + 1
        line = data[end:line_end]
        end = line_end
        if line.startswith(b"-"):
            yield line
        elif line.startswith(b"$") and int(line[1:]) >= 0:
            end += int(line[1:]) + 2
