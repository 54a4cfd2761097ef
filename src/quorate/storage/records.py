"""The structs of the compiled storage modules, which cannot define any themselves."""

import msgspec


class Frame(msgspec.Struct, frozen=True, gc=False):
    """A valid frame of a file (`frames`). A restart may read millions of them."""

    offset: int
    """Where its header begins."""
    sequence: int
    contents: bytes
    end: int
    """The offset of the first byte after it."""
