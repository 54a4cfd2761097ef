"""A call as `SLOWLOG` and `MONITOR` show it: without passwords, and shortened as in Redis."""

from typing import Final

SLOW_LOG_WORDS: Final = 32
SLOW_LOG_WORD_BYTES: Final = 128
_REDACTED: Final = b"(redacted)"
_WITH_SECRETS: Final = frozenset({b"ACL", b"AUTH", b"CONFIG", b"HELLO"})


def shown_words(
    words: list[bytes], most_words: int = SLOW_LOG_WORDS, most_bytes: int = SLOW_LOG_WORD_BYTES
) -> tuple[bytes, ...]:
    """Returns the words of a call whose name is in capitals."""
    count = len(words) if len(words) <= most_words else most_words - 1
    has_secrets = words[0] in _WITH_SECRETS
    shown: list[bytes] = []
    for position in range(count):
        word = words[position]
        if has_secrets and position > 0 and _is_secret(words, position):
            word = _REDACTED
        elif len(word) > most_bytes:
            word = word[:most_bytes] + b"... (%d more bytes)" % (len(word) - most_bytes)
        shown.append(word)
    if count < len(words):
        shown.append(b"... (%d more arguments)" % (len(words) - count))
    return tuple(shown)


def _is_secret(words: list[bytes], position: int) -> bool:
    name, before = words[0], words[position - 1].upper()
    if name == b"ACL":
        return position > 1 and words[1].upper() in {b"DELUSER", b"GETUSER", b"SETUSER"}
    if name == b"CONFIG":
        return words[1].upper() == b"SET" and before in {b"MASTERAUTH", b"REQUIREPASS"}
    if name == b"HELLO":
        return position > 1 and b"AUTH" in {before, words[position - 2].upper()}
    return True
