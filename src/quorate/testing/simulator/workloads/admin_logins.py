"""Logs in the simulated clients that know nothing of users, as `default` with its later password.

So no call of theirs fails when the cluster gets that password.
"""

from collections.abc import Callable

from quorate.protocol.levels import Since
from quorate.storage import users_file
from quorate.testing.simulator.checks.user_history import ADMIN_PASSWORD
from quorate.testing.simulator.machines.server import SimulatedServer
from quorate.testing.simulator.machines.stream import ClientStream, Dial, StreamClient
from quorate.wire.resp_client import encode_command


class AdminLogins:
    """Makes connections that are logged in before their client gets them.

    Args:
        server_at: returns the server with an address.
        dial: connects without a login.
    """

    def __init__(self, server_at: Callable[[str], SimulatedServer], dial: Dial) -> None:
        self._server_at = server_at
        self._dial = dial
        self._early: list[ClientStream] = []
        self._avoids_earlier_levels = False

    def knows_users(self, address: str) -> bool:
        """Whether a server has learnt that the cluster has the level of users."""
        server = self._server_at(address)
        node = server.node
        if node is None or node.gateway.level < Since.USERS:
            return False
        return node.state.level >= Since.USERS or users_file.FILE_NAME in server.disk.files.names()

    def dial(self, address: str, client: StreamClient) -> ClientStream:
        stream = _LoggingIn(address, client, self._dial).stream
        if not self.knows_users(address):
            self._early.append(stream)
            if self._avoids_earlier_levels:
                self.avoid_earlier_levels()
        return stream

    def avoid_earlier_levels(self) -> None:
        """From now on, ends connections to nodes that would send their commands without a user."""
        self._avoids_earlier_levels = True
        while self._early:
            self._early.pop().close()


class _LoggingIn:
    """Sends `AUTH` on a stream, and then hands the stream to its client."""

    def __init__(self, address: str, client: StreamClient, dial: Dial) -> None:
        self._client = client
        self._reply = b""
        self.stream = dial(address, self)

    def connected(self) -> None:
        self.stream.send_to_server(encode_command("AUTH", "default", ADMIN_PASSWORD))

    def data_received(self, data: bytes) -> None:
        if self._reply.endswith(b"\n"):
            self._client.data_received(data)
            return
        self._reply += data
        if self._reply == b"+OK\r\n":
            self._client.connected()
        else:
            assert not self._reply.endswith(b"\n"), f"the administrator is refused: {self._reply!r}"

    def connection_lost(self) -> None:
        self._client.connection_lost()
