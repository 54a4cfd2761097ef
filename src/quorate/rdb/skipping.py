"""Skips what Quorate cannot store. RDB records no sizes, so each layout must be known."""

import string

from quorate.rdb.scanner import Scanner

_MODULE_ALPHABET = string.ascii_uppercase + string.ascii_lowercase + string.digits + "-_"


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
