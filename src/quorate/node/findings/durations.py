"""Durations as messages to an operator show them."""


def format_duration(milliseconds: int) -> str:
    """Formats a duration, such as `90 s` or `3.5 h`."""
    seconds = milliseconds / 1000
    if seconds < 120:
        return f"{seconds:.0f} s"
    if seconds < 120 * 60:
        return f"{seconds / 60:.0f} min"
    if seconds < 48 * 3600:
        return f"{seconds / 3600:.1f} h"
    return f"{seconds / 86_400:.1f} d"
