"""The errors of replicated classes, apart from those that their own methods raise."""


class UnstorableError(TypeError):
    """A value cannot be encoded so that it comes back unchanged.

    The text names its type and its place.
    """


class IncompatibleClassError(ValueError):
    """The log or a snapshot has a command, type or field that this release of the program lacks.

    It stops the node, which would otherwise differ from the nodes that can read the data.
    """


class VersionNotInForceError(Exception):
    """A call needs a later version of the class than the one in force. It was not executed."""


class ResultLostError(Exception):
    """A method was executed, but its result is too large, cannot be encoded or has been evicted."""
