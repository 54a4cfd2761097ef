"""The limits of a proxy."""

import msgspec

from quorate.wire.resp_limits import MIB


class ProxySettings(msgspec.Struct, frozen=True, kw_only=True):
    timeout_us: int | None = None
    """How long a command waits for the cluster. 0 for no limit; None to choose for each client."""
    max_connections: int = 10_000
    max_buffer_bytes: int = 512 * MIB
    """The limit on the buffered commands, transactions and replies of all clients together."""
    sentinel_names: tuple[str, ...] = ()
    """The services that `SENTINEL MASTERS` lists beside `mymaster`; if empty, the nodes' names."""
    sentinel_address: str | None = None
    """The master's address for Sentinel clients; if None, the address that each client reached."""
