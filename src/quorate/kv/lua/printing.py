"""Digits for `string.format` where those of C depend on the processor or the locale."""


def format_float(directive: bytes, precision: int, value: float) -> bytes:
    """Returns the digits without a sign."""
    return directive % (precision, abs(float(value)))


def format_unsigned(directive: bytes, value: float) -> bytes:
    """Returns the digits of the lowest 64 bits."""
    # On ARM, lupa hands 2**63 over as the integer 2**63 - 1, because its cast saturates there.
    return directive % (int(float(value)) % 2**64)
