"""Scripts and libraries as `script_store` keeps them, and as snapshots have them."""

import msgspec


class SavedScript(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """A script.

    Attributes:
        source: its whole text.
        flags: the flags in its first line; None if that line does not begin with `#!`.
        is_loaded: whether `SCRIPT LOAD` has sent it.
    """

    source: bytes
    flags: tuple[str, ...] | None
    is_loaded: bool


class Function(msgspec.Struct, frozen=True, array_like=True):
    """What a library has registered."""

    name: bytes
    description: bytes | None
    flags: tuple[str, ...]


class Library(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The text of a `FUNCTION LOAD`, with its functions."""

    name: bytes
    source: bytes
    functions: tuple[Function, ...]

    @property
    def size(self) -> int:
        """The length of all its texts."""
        texts = [len(each.name) + len(each.description or b"") for each in self.functions]
        return len(self.source) + sum(texts)


class ScriptCall(msgspec.Struct, frozen=True, gc=False):
    """A script or function with its declared keys."""

    name: bytes  # the SHA-1 of a script, or the name of a function
    source: bytes
    database: int
    keys: list[bytes]


class Overrun(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """A call that was undone after a long run; see `kv.data.overruns`."""

    script: int  # a checksum
    keys: int  # a checksum
    name: str
    first_key: str
    index: int  # of its entry
    until_ms: int
    retries: int = 0  # those that have reached their lowered ceiling


class ScriptFigures(msgspec.Struct, frozen=True):
    """How many scripts, libraries and functions there are, and their memory.

    Attributes:
        script_bytes: the length of the scripts' texts.
        library_bytes: the length of the libraries' texts.
    """

    scripts: int = 0
    libraries: int = 0
    functions: int = 0
    script_bytes: int = 0
    library_bytes: int = 0
    overruns: tuple[Overrun, ...] = ()
