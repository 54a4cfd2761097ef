"""Hides the small objects that exist once per key from the garbage collector."""

import gc

import msgspec


def untracked_class(sample: object) -> type:
    """Returns a class like the sample's, whose instances the garbage collector ignores.

    `mypyc_attr(acyclic=True)` has that effect only in compiled code. Interpreted code gets a struct
    with the same attributes instead, and without any methods.
    """
    if not gc.is_tracked(sample):
        return type(sample)
    return msgspec.defstruct(type(sample).__name__, vars(sample), frozen=True, gc=False)
