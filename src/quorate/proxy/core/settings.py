"""The limits of a proxy, and how long it lets a client wait.

A client that times out may send its write again, and nothing marks that as a repetition. No client
repeats a command after `UNKNOWN`. So the proxy answers that just before the client's timeout.
"""

import re

import msgspec

from quorate.wire.resp_limits import MIB

DEFAULT_TIMEOUT_US = 2_800_000
"""Below the 3 to 5 s of go-redis, Sidekiq and redis-rb 4."""
_LIBRARY_TIMEOUTS_US = (
    (re.compile(rb"ioredis|node-redis|lettuce|jedis|redis-py\S* [4-7]\.").match, 0),
    (re.compile(rb"redis-py").match, 4_500_000),
    (re.compile(rb"redis-rb").match, 900_000),
)
"""By name and version. With their defaults, those with 0 repeat nothing after a timeout."""


class ProxySettings(msgspec.Struct, frozen=True, kw_only=True):
    timeout_us: int | None = None
    """0 for no limit; None to choose by each client's library."""
    max_connections: int = 10_000
    max_buffer_bytes: int = 512 * MIB
    """The commands, transactions and replies of all clients."""

    def timeout_for(self, library: bytes = b"", version: bytes = b"") -> int:
        if self.timeout_us is not None:
            return self.timeout_us
        name = b"%b %b" % (library.lower(), version)
        fitting = (timeout_us for matches, timeout_us in _LIBRARY_TIMEOUTS_US if matches(name))
        return next(fitting, DEFAULT_TIMEOUT_US)
