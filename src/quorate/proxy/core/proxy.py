"""A whole proxy: it accepts clients, reports on itself, and stops."""

import random
from collections.abc import Callable

from quorate.client.core.engine.interface import DriverCall
from quorate.client.core.engine.route import Route
from quorate.client.core.errors import AuthenticationError
from quorate.client.core.pipelines.requests import LinkRequest, NoRouteError, Repeat
from quorate.node.monitoring.metrics import Samples, family_lines
from quorate.proxy.core.client import ClientSocket, ProxyClient, ProxyClients
from quorate.proxy.core.commands import next_step
from quorate.proxy.core.links import ProxyHost
from quorate.proxy.core.settings import ProxySettings
from quorate.wire.resp_reply import encode_error

READINESS_TIMEOUT_US = 3_000_000
_TOO_MANY_CLIENTS = encode_error("ERR", "max number of clients reached")


class RedisProxy:
    """The login of the route's profile serves only `check_cluster`."""

    def __init__(
        self, host: ProxyHost, route: Route, rng: random.Random, settings: ProxySettings
    ) -> None:
        self._clients = ProxyClients(host, route, rng, settings)
        self._links = self._clients.links
        self._last_id = 0

    def accept(self, socket: ClientSocket, addresses: tuple[str, str]) -> ProxyClient:
        """Returns the receiver of the socket's events. The client's address comes first."""
        clients = self._clients
        self._last_id += 1
        client = ProxyClient(clients, self._last_id, socket, addresses, next_step)
        if len(clients.by_id) < clients.settings.max_connections:
            clients.by_id[client.id] = client
        else:
            client.note_closing("connections", "--max-connections is reached")
            socket.send(_TOO_MANY_CLIENTS)
            client.abort()
        return client

    def stop(self) -> None:
        """Lets each client end after the commands that have arrived."""
        for client in list(self._clients.by_id.values()):
            client.stop()

    @property
    def is_idle(self) -> bool:
        """Whether it has neither a client nor a pop to put back."""
        return not self._clients.by_id and not self._links.putting_back

    def close(self) -> None:
        for client in list(self._clients.by_id.values()):
            client.abort()
        self._links.for_data.close()
        self._links.for_checks.close()

    def check_cluster(self, report: Callable[[str], object]) -> None:
        """Reports why the cluster confirms no read; empty if it does, or asks for a login."""
        profile, pool = self._links.route.profile, self._links.for_data

        def judge(result: object) -> None:
            if isinstance(result, NoRouteError) and result.refusal is not None:
                pool.drop(profile)
                if isinstance(result.refusal, AuthenticationError) and not profile.login:
                    result = None
            report(str(result) if isinstance(result, Exception) else "")

        request = LinkRequest([[b"DBSIZE"]], Repeat.FREELY, profile)
        deadline = self._clients.host.now() + READINESS_TIMEOUT_US
        pool.get(profile).submit(DriverCall(request, deadline, judge))

    def describe_metrics(self) -> str:
        clients, everyone = self._clients, self._clients.by_id.values()
        rows: list[tuple[str, str, Samples]] = [
            ("clients", "Open connections of clients.", len(everyone)),
            ("blocked_clients", "Clients that wait.", sum(each.is_blocked for each in everyone)),
            ("pinned_clients", "Clients tied to a node.", sum(bool(each.pin) for each in everyone)),
            ("buffer_bytes", "Buffered commands and replies.", clients.buffered_bytes),
            ("connections_total", "Connections of clients.", self._last_id),
            ("commands_total", "Answered commands.", clients.commands),
            ("errors_total code", "Outages and failed logins.", _by_label(clients.errors)),
            ("closed_clients_total reason", "Clients that it closed.", _by_label(clients.closed)),
            (
                "abandoned_writes_total",
                "Clients that timed out during a write, and may have repeated it.",
                clients.abandoned_writes,
            ),
            (
                "lost_elements_total",
                "Pops without a client that could not be put back.",
                self._links.route.cluster.outages.lost_elements,
            ),
        ]
        lines: list[str] = []
        for signature, meaning, samples in rows:
            name, *labels = signature.split()
            kind = "counter" if name.endswith("_total") else "gauge"
            lines += family_lines(f"quorate_proxy_{name}", kind, meaning, tuple(labels), samples)
        return "\n".join(lines) + "\n"


def _by_label(counts: dict[str, int]) -> Samples:
    return {(label,): count for label, count in counts.items()}
