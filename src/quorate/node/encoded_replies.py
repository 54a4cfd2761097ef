"""Finds the replies in bytes that this node has encoded."""

from collections.abc import Iterator


def split_replies(data: bytes, end: int = 0) -> Iterator[bytes]:
    """Yields each of the encoded replies that follow each other from this offset on."""
    while end < len(data):
        begin, missing = end, 1
        while missing:
            line = data[end : data.index(b"\n", end) + 1]
            end += len(line)
            missing -= 1
            match line[:1]:
                case b"$" if int(line[1:]) >= 0:
                    end += int(line[1:]) + 2
                case b"*" | b"~":
                    missing += max(0, int(line[1:]))
                case b"%":
                    missing += 2 * int(line[1:])
                case _:
                    pass
        yield data[begin:end]


def errors_in(data: bytes) -> Iterator[bytes]:
    """Yields the errors in encoded replies, those inside of arrays too."""
    end = 0
    while end < len(data):
        line = data[end : data.index(b"\n", end) + 1]
        end += len(line)
        if line.startswith(b"-"):
            yield line
        elif line.startswith(b"$") and int(line[1:]) >= 0:
            end += int(line[1:]) + 2
