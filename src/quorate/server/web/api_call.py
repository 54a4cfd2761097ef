"""The context of one call of the web console."""

from dataclasses import dataclass
from http import HTTPStatus
from typing import TypeVar

import msgspec

from quorate.client.connection.access import Access
from quorate.node.node import Node
from quorate.server.web.messages import HttpError, HttpRequest
from quorate.server.web.node_client import NodeClient
from quorate.storage.store import Store

ArgumentsT = TypeVar("ArgumentsT", bound=msgspec.Struct)


@dataclass(frozen=True, slots=True)
class ApiCall:
    """One request that was admitted.

    Attributes:
        request: the HTTP request.
        client: a connection to the node, logged in if the request has a login.
        access: the login and TLS for connections to other nodes.
        node: for reading only, and only after a command of `client` has proved the permission.
        store: the node's store, with the same restriction as `node`.
    """

    request: HttpRequest
    client: NodeClient
    access: Access
    node: Node
    store: Store

    @property
    def user(self) -> bytes:
        """The name of the user."""
        return self.access.username or b"default"

    async def check_admitted(self) -> None:
        """Raises `HttpError` unless the node accepts the client as one of its users."""
        await self.client.call("QUORATE.SERVERS")  # needs no permission

    def arguments(self, shape: type[ArgumentsT]) -> ArgumentsT:
        """Decodes the request's body, or raises `HttpError`."""
        try:
            return msgspec.json.decode(self.request.body, type=shape)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"wrong arguments: {error}") from error
