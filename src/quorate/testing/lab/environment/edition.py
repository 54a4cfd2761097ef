"""The editions of the course's suite, and the result lines that each of them prints."""

import enum

import msgspec

SECOND_US = 1_000_000


class Edition(enum.IntEnum):
    """A year of the course; 2018 is the default.

    An edition decides titles, columns and cluster sizes. Tests that were added in later editions
    run in every edition here, and each check is the strictest of any edition.
    """

    Y2018 = 2018
    Y2020 = 2020
    Y2021 = 2021
    Y2022 = 2022


class Lab(enum.IntEnum):
    """The two labs, whose result lines have different columns."""

    RAFT = 2
    KEY_VALUE = 3


class PartResult(msgspec.Struct, frozen=True, kw_only=True):
    """The measurements of one passed part of a test.

    Attributes:
        title: as printed when the part began.
        duration_us: its duration on the test's own clock.
        servers: the size of the cluster.
        calls: remote procedure calls, delivered or not.
        bytes: the size of the arguments of all calls and of the delivered replies.
        operations: entries committed (Raft), or clients' operations (key/value).
    """

    title: str
    duration_us: int
    servers: int
    calls: int
    bytes: int
    operations: int

    def line(self, lab: Lab, edition: Edition) -> str:
        """The course's result line, such as `  ... Passed --  15.1  5 12882 2587`."""
        begin = f"  ... Passed --  {self.duration_us / SECOND_US:4.1f}  {self.servers} "
        if lab is Lab.KEY_VALUE:
            return f"{begin}{self.calls:5} {self.operations:4}"
        if edition < Edition.Y2020:
            return f"{begin}{self.calls:4} {self.operations:4}"
        return f"{begin}{self.calls:4} {self.bytes:7} {self.operations:4}"
