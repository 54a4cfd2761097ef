"""Lets a new proxy take over the listen addresses of a proxy that is draining.

A draining proxy keeps listening, because an application that is shutting down may still open
connections. A new proxy that finds its address in use therefore connects to that address and sends
a takeover request. A draining proxy then closes its listeners. Any other Redis server sees the
request as an ordinary `PING`. `SO_REUSEPORT` would need no request, but it would also let a second
proxy start by mistake.

Open connections are not handed over. A handover would change the process id, which stops a
container, and the transferred state would be another format to support.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Sequence

from quorate.protocol.addresses import parse_address
from quorate.wire.resp_client import encode_command

SUCCESSOR_REQUEST = encode_command("PING", "quorate proxy: may a successor have this address?")
ADDRESSES_RELEASED = b"+the addresses are free\r\n"
ANSWER_TIMEOUT_S = 3.0

_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def ask_predecessors(addresses: Sequence[str], unix_path: str | None) -> bool:
    """Returns whether a draining proxy has released any of these addresses."""
    connections = [asyncio.open_connection(*parse_address(each)) for each in addresses]
    if unix_path is not None:
        connections.append(asyncio.open_unix_connection(unix_path))
    return any(await asyncio.gather(*map(_ask, connections)))


async def _ask(connection: Awaitable[_Streams]) -> bool:
    with contextlib.suppress(OSError, EOFError):  # also a timeout
        async with asyncio.timeout(ANSWER_TIMEOUT_S):
            reader, writer = await connection
            with contextlib.closing(writer):
                writer.write(SUCCESSOR_REQUEST)
                return await reader.read(len(ADDRESSES_RELEASED)) == ADDRESSES_RELEASED
    return False
