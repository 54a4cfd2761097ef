"""Skips what Quorate cannot store. RDB records no sizes, so each layout must be known."""

import string

from quorate.transfer.rdb.scanner import Scanner

_ID_BYTES = 16
_TIME_BYTES = 8
_MODULE_ALPHABET = string.ascii_uppercase + string.ascii_lowercase + string.digits + "-_"


def skip_stream(scanner: Scanner, layout: int) -> str:
    """Returns the name of the type. Layouts 1 to 5 came with Redis 5.0, 7.0, 7.2, 8.6 and 8.8."""
    for _ in range(2 * scanner.length()):  # the first id and the entries of each node
        scanner.skip_string()
    scanner.skip_lengths(3 if layout == 1 else 8)  # counts and ids
    for _ in range(scanner.length()):
        _skip_group(scanner, layout)
    if layout >= 4:
        _skip_producers(scanner)
    return "stream"


def _skip_group(scanner: Scanner, layout: int) -> None:
    scanner.skip_string()
    scanner.skip_lengths(2 if layout == 1 else 3)
    for _ in range(scanner.length()):  # pending entries
        scanner.skip(_ID_BYTES + _TIME_BYTES)
        scanner.length()
    for _ in range(scanner.length()):  # consumers
        scanner.skip_string()
        scanner.skip(_TIME_BYTES if layout < 3 else 2 * _TIME_BYTES)
        scanner.skip(_ID_BYTES * scanner.length())
    if layout >= 5:  # entries of XNACK
        scanner.skip(_ID_BYTES * scanner.length())


def _skip_producers(scanner: Scanner) -> None:
    """Skips what `XADD ... IDMP` remembers."""
    scanner.skip_lengths(2)
    for _ in range(scanner.length()):
        scanner.skip_string()
        for _ in range(scanner.length()):
            scanner.skip_string()
            scanner.skip_lengths(2)
    scanner.skip_lengths(2)


def skip_array(scanner: Scanner) -> str:
    """Skips an array of Redis 8.8, and returns the name of the type."""
    count = scanner.length()
    if scanner.length():  # whether the position of the next insertion follows
        scanner.length()
    for _ in range(count):
        scanner.length()
        match scanner.length():
            case 0 | 3:
                scanner.skip_string()
            case 1 | 2:  # an integer or a double
                scanner.skip(8)
            case kind:
                raise scanner.damaged(f"an array has an element of the unknown kind {kind}")
    return "array"


def skip_path_hash(scanner: Scanner) -> str:
    """Skips a path hash of Valkey 9.2, and returns the name of the type."""
    for _ in range(scanner.length()):
        scanner.skip_string()
        for _ in range(2 * scanner.length()):
            scanner.skip_string()
    return "path hash"


def skip_module(scanner: Scanner) -> str:
    """Skips a value or other data of a module, and returns the name of its type."""
    module_id = scanner.length()  # nine letters of six bits, and ten bits of version
    _skip_module_items(scanner)
    return "".join(_MODULE_ALPHABET[module_id >> shift & 63] for shift in range(58, 9, -6))


def skip_key_metadata(scanner: Scanner) -> None:
    """Skips what modules have attached to the next key (from Redis 8.6 on)."""
    for _ in range(scanner.length()):
        scanner.skip(4)
        _skip_module_items(scanner)


def _skip_module_items(scanner: Scanner) -> None:
    while kind := scanner.length():
        match kind:
            case 1 | 2:  # a signed or an unsigned integer
                scanner.length()
            case 3:  # a float
                scanner.skip(4)
            case 4:  # a double
                scanner.skip(8)
            case 5:
                scanner.skip_string()
            case _:
                raise scanner.damaged(f"a module has saved an item of the unknown kind {kind}")
