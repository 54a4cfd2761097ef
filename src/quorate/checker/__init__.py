"""The public import path of the linearizability checker (docs/checker.md).

The implementation is in `quorate.testing.checker`.
"""

from quorate.testing.checker import KeyVerdict, Kind, Operation, Outcome, Verdict, check

__all__ = ["KeyVerdict", "Kind", "Operation", "Outcome", "Verdict", "check"]
