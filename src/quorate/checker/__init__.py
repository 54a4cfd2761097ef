"""Checks whether a recorded history is linearizable (docs/internals/testing.md).

It is for anyone who tests a key/value store, and knows nothing about Quorate's nodes. Users import
this package, `lines` and `page`, or run `quorate check`. Start reading at `verdict`, then `search`.
"""

from quorate.checker.history import Kind, Operation
from quorate.checker.search import Outcome
from quorate.checker.verdict import KeyVerdict, Verdict, check

__all__ = ["KeyVerdict", "Kind", "Operation", "Outcome", "Verdict", "check"]
