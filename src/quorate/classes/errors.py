"""The errors of replicated classes, apart from those that their own methods raise."""


class UnstorableError(TypeError):
    """A value cannot be encoded so that it comes back unchanged.

    The text names its type and its place.
    """


class VersionNotInForceError(Exception):
    """A call needs a later version of the class than the one in force. It was not executed."""


class ResultLostError(Exception):
    """A method was executed, but its result is too large, cannot be encoded or has been evicted."""
