"""Finds out whether the nodes accept a key or a member of a given length.

A node checks the sizes in a read as in a write, and has no command that reports its limits.
"""

import sys
from collections.abc import Callable

from quorate.tools.importing.target import Target
from quorate.transfer.loading import Words


class Sizes:
    """Asks the cluster only about lengths that earlier answers do not decide."""

    def __init__(self, target: Target) -> None:
        self._names = _Limit(target, lambda name: [b"EXISTS", name])
        self._members = _Limit(target, lambda member: [b"SISMEMBER", b"", member])

    def refusal(self, name: bytes, member: bytes) -> str | None:
        """Returns the error that a write of this member to this key would get."""
        return self._names.refusal(name) or self._members.refusal(member)


class _Limit:
    def __init__(self, target: Target, probe: Callable[[bytes], Words]) -> None:
        self._target = target
        self._probe = probe
        self._longest_accepted, self._shortest_refused = 0, sys.maxsize
        self._refusal = ""

    def refusal(self, word: bytes) -> str | None:
        if self._longest_accepted < len(word) < self._shortest_refused:
            (reply,) = self._target.read(0, [self._probe(word)])
            if "exceeds maximum" in str(reply):
                self._shortest_refused, self._refusal = len(word), str(reply)
            else:
                self._longest_accepted = len(word)
        return self._refusal if len(word) >= self._shortest_refused else None
