"""Lets other members answer commands of this node's clients (`node.requests.relayed`)."""

import asyncio
from collections.abc import Callable

from quorate.client.connection.access import Access
from quorate.client.connection.ask import NoAnswerError, ask
from quorate.node.calls.requests import RelayedCommand
from quorate.protocol.replies import ErrorReply, Reply
from quorate.server.ports.node_tls import NodeTls
from quorate.wire.resp_client import ReceivedReply

RELAY_TIMEOUT_S = 2.0
"""How long another member has to answer."""


class RelayClient:
    """Sends each command over a connection of its own, with the login of its client.

    Args:
        tls: this node's TLS contexts; None for plain text.
        on_reply: gets the ticket of each command and its reply, or an error in its place.
    """

    def __init__(self, tls: NodeTls | None, on_reply: Callable[[int, Reply], None]) -> None:
        self._tls = tls
        self._on_reply = on_reply
        self._tasks: set[asyncio.Task[None]] = set()

    def send(self, ticket: int, address: str, relayed: RelayedCommand) -> None:
        """Begins to send a command to the client port of a member."""
        task = asyncio.create_task(self._ask(ticket, address, relayed))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def close(self) -> None:
        """Cancels the commands that have no reply yet."""
        for task in self._tasks:
            task.cancel()

    async def _ask(self, ticket: int, address: str, relayed: RelayedCommand) -> None:
        reply: ReceivedReply
        username, password = relayed.login or (None, None)
        access = Access(username, password, None if self._tls is None else self._tls.as_client())
        try:
            reply = await ask(address, *relayed.command, timeout_s=RELAY_TIMEOUT_S, access=access)
        except NoAnswerError as error:
            reply = ErrorReply("TRYAGAIN", str(error))
        self._on_reply(ticket, reply)
