"""The exceptions raised when commands are executed or decoded."""


class RefusedError(Exception):
    """A command was rejected, or failed without changing anything."""

    def __init__(self, text: str, *, code: str = "ERR") -> None:
        super().__init__(f"{code} {text}")
        self.code = code
        """The first word of the error reply. `text` is the rest."""
        self.text = text


class TooMuchWorkError(RefusedError):
    """A command would take more steps than are left; see `Context.spend`."""


class PreconditionError(RefusedError):
    """A command has found that its transaction must not take effect."""


REPLY_TOO_LONG = "reply exceeds maximum allowed size"
_OUT_OF_MEMORY = "command not allowed when used memory > 'maxmemory'."


class NoRoomError(RefusedError):
    """The data would exceed the margin above `maxmemory`. Rolls back a script or transaction."""

    def __init__(self, text: str = _OUT_OF_MEMORY, *, code: str = "OOM") -> None:
        super().__init__(text, code=code)


class TooManyMessagesError(NoRoomError):
    """A script or transaction published more messages than a node can buffer until it ends."""

    def __init__(self, limit: int) -> None:
        super().__init__(
            f"published messages exceed maximum allowed size ({limit} bytes)", code="ERR"
        )


class TooManyChangesError(NoRoomError):
    """A script or transaction, including its undo journal, exceeds its memory budget."""

    def __init__(self, limit: int) -> None:
        super().__init__(f"changes exceed maximum allowed size ({limit} bytes)", code="ERR")


def out_of_memory() -> RefusedError:
    """Returns the error for a write that may add data beyond `maxmemory`."""
    return RefusedError(_OUT_OF_MEMORY, code="OOM")


def key_too_long(limit: int) -> RefusedError:
    return RefusedError(f"key exceeds maximum allowed size ({limit} bytes)")


def reply_too_long(limit: int) -> RefusedError:
    return RefusedError(f"{REPLY_TOO_LONG} ({limit} bytes)")


class MalformedError(ValueError):
    """The bytes are not a command, a reply or a section of a table; the text says why."""


def printable(argument: bytes, longest: int = 128) -> str:
    """Returns the beginning of an argument as text for an error message."""
    return argument[:longest].decode("utf-8", "replace")
