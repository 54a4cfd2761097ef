"""The exceptions that Quorate itself raises for replicated classes."""


class UnstorableError(TypeError):
    """A value cannot be encoded in a way that restores it unchanged.

    The message gives the value's type and where it was found.
    """


class VersionNotInForceError(Exception):
    """A call needs a later version of the class than the one in force. It was not executed."""


class ResultLostError(Exception):
    """A method was executed, but its result is too large, cannot be encoded or has been evicted."""
