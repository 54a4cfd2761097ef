"""Why RDB data cannot be read."""


class RdbError(Exception):
    """The data is damaged, or has an unknown type; the message says where, why, and what to do."""


class ChecksumError(RdbError):
    """The checksum is missing or wrong."""


class LongStringError(RdbError):
    """A string is longer than the reader's limit."""
