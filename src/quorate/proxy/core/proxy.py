"""The top level of the proxy core: accepting clients, readiness checks, metrics and shutdown."""

import random
from collections import Counter
from collections.abc import Callable

from quorate.client.core.engine.interface import DriverCall
from quorate.client.core.engine.route import Route
from quorate.client.core.errors import AuthenticationError
from quorate.client.core.pipelines.errors import NoRouteError
from quorate.client.core.pipelines.requests import LinkRequest, Repeat
from quorate.node.monitoring.metrics import Samples, family_lines
from quorate.proxy.core.commands.dispatch import execute_next
from quorate.proxy.core.connection.client import Phase, ProxyClient, ProxyClients
from quorate.proxy.core.links.shared import ProxyHost, describe_refusal
from quorate.proxy.core.settings import ProxySettings
from quorate.proxy.core.stream.output import ClientSocket
from quorate.proxy.core.takes.journal import JournalDirectory
from quorate.proxy.core.watch import ProxyWatch, oldest_wait_us
from quorate.wire.resp_reply import encode_error

READINESS_TIMEOUT_US = 3_000_000
_TOO_MANY_CLIENTS = encode_error("ERR", "max number of clients reached")


class RedisProxy:
    """A complete proxy, without I/O.

    To stop it, call `drain`, `stop`, `give_up` and `close`, in this order. The first three are
    optional, and unnecessary once the proxy `is_idle`. The login in the route's profile is used
    only by `check_cluster`. Without `journals`, killing the proxy loses the takes in flight.
    """

    def __init__(
        self,
        host: ProxyHost,
        route: Route,
        rng: random.Random,
        settings: ProxySettings,
        journals: JournalDirectory | None = None,
    ) -> None:
        self._clients = ProxyClients(host, route, rng, settings, execute_next, journals)
        self._links = self._clients.links
        self.watch = ProxyWatch(self._clients)
        self._last_id = 0
        self._progress: dict[int, tuple[int, int]] = {}  # by client id
        self._unknown_before_giving_up: int | None = None

    def accept(self, socket: ClientSocket, addresses: tuple[str, str]) -> ProxyClient:
        """Returns the handler for a new socket's events. `addresses` is (client, proxy)."""
        clients = self._clients
        self._last_id += 1
        client = ProxyClient(clients, self._last_id, socket, addresses)
        if self.free_places() > 0:
            clients.add(client)
        else:
            client.note_closing("connections", "the --max-connections limit was reached")
            socket.send(_TOO_MANY_CLIENTS)
            client.abort()
        return client

    def free_places(self) -> int:
        """Returns how many more clients may connect."""
        return self._clients.settings.max_connections - len(self._clients.by_id)

    @property
    def is_idle(self) -> bool:
        """Whether the proxy has no clients, and no elements to recover or messages to publish."""
        clients = self._clients
        return not (clients.by_id or clients.late_messages.waiting) and clients.returns.is_idle

    @property
    def has_clients(self) -> bool:
        return bool(self._clients.by_id)

    @property
    def progress(self) -> tuple[int, int]:
        """A value that changes while any client is reading replies."""
        return self._clients.counters.commands, self._clients.buffers.used_bytes

    @property
    def has_doubts(self) -> bool:
        """Whether a write is in flight or in doubt, or an element or a message is still waiting."""
        clients = self._clients
        requests = [client.execution.request for client in clients.by_id.values()]
        return (
            any(request is not None and request.is_write for request in requests)
            or self._unknown_before_giving_up not in {None, clients.counters.errors["UNKNOWN"]}
            or not clients.returns.is_idle
            or clients.late_messages.waiting > 0
        )

    def drain(self) -> None:
        """Hands out no more jobs, so that workers can finish theirs. Serves everything else."""
        self._clients.recovery.stop()
        self._clients.drain()

    def stop(self) -> None:
        """Closes each client when its pipeline is answered."""
        self._clients.recovery.stop()
        for client in list(self._clients.by_id.values()):
            client.close_when_answered()

    def give_up(self) -> None:
        """Answers the remaining commands with errors, so that no client resends a write."""
        if self._unknown_before_giving_up is None:
            self._unknown_before_giving_up = self._clients.counters.errors["UNKNOWN"]
        for client in list(self._clients.by_id.values()):
            client.give_up()

    def disconnect_stalled(self) -> None:
        """Disconnects the clients that have neither sent nor read anything since the last call.

        A client stays until the kernel has all replies to its writes, because it would resend them.
        """
        before, self._progress = self._progress, {}
        for client in list(self._clients.by_id.values()):
            output = client.output
            is_answered = client.phase is Phase.ENDED and not output.unsent_bytes
            if is_answered or (client.execution.is_idle and not client.pipeline.has_written):
                progress = output.flushed_bytes - output.unsent_bytes, client.input.received_at
                self._progress[client.id] = progress
                if before.get(client.id) == progress:
                    client.abort()

    def disconnect_all(self) -> None:
        """Begins to return the jobs in all unsent replies."""
        for client in list(self._clients.by_id.values()):
            client.abort()

    def close(self) -> None:
        self.disconnect_all()
        self._links.for_data.close()
        self._clients.checks.close()
        self._clients.waiters.close()
        self._clients.recovery.close()
        self._clients.late_messages.close()

    def check_cluster(self, report: Callable[[str], object]) -> None:
        """Tries a read and reports why it failed, or "" if it succeeded or only needs a login."""
        profile, pool = self._links.route.profile, self._links.for_data

        def judge(result: object) -> None:
            if isinstance(result, NoRouteError) and result.refusal is not None:
                pool.drop(profile)
                is_ready = isinstance(result.refusal, AuthenticationError) and not profile.login
                report("" if is_ready else describe_refusal(result.refusal))
            else:
                report(str(result) if isinstance(result, Exception) else "")

        request = LinkRequest([[b"DBSIZE"]], Repeat.FREELY, profile)
        deadline = self._clients.host.now() + READINESS_TIMEOUT_US
        pool.get(profile).submit(DriverCall(request, deadline, judge))

    def describe_metrics(self) -> str:
        clients, everyone = self._clients, self._clients.by_id.values()
        counters, outages = clients.counters, self._links.route.cluster.outages
        clients.buffers.count()
        rows: list[tuple[str, str, Samples]] = [
            ("clients", "Open client connections.", len(everyone)),
            (
                "library_clients library timeout_seconds",
                "Clients by their library, and how long their commands may wait; 0 for ever.",
                dict(
                    Counter((each.library_name, f"{each.timeout_us / 1e6:g}") for each in everyone)
                ),
            ),
            (
                "blocked_clients",
                "Clients waiting in a blocking command.",
                sum(each.execution.is_blocked for each in everyone),
            ),
            (
                "pinned_clients",
                "Clients tied to a node.",
                sum(bool(each.pin) for each in everyone),
            ),
            ("buffer_bytes", "Buffered commands and replies.", clients.buffers.used_bytes),
            ("connections_total", "Client connections received.", self._last_id),
            ("commands_total", "Answered commands.", counters.commands),
            ("errors_total code", "Outages and failed logins.", _by_label(counters.errors)),
            (
                "overload_rejections_total",
                "Commands rejected because the cluster is overloaded.",
                counters.rejections["overload"],
            ),
            (
                "rejections_total reason",
                "Commands that got an error for a reason other than their meaning.",
                _by_label(counters.rejections),
            ),
            ("outages_total", "Times that no node has answered.", outages.count),
            (
                "outage_seconds",
                "How long commands have waited or failed in the present outage; 0 outside one.",
                outages.lasted_us(clients.host.now()) / 1e6,
            ),
            (
                "oldest_wait_seconds",
                "How long the oldest command has waited, apart from blocking commands.",
                oldest_wait_us(clients) / 1e6,
            ),
            (
                "closed_clients_total reason",
                "Clients that the proxy disconnected.",
                _by_label(counters.closed),
            ),
            (
                "abandoned_writes_total",
                "Clients that timed out during a write, and may have retried it.",
                counters.abandoned_writes,
            ),
            (
                "lost_elements_total",
                "Pops whose elements reached no client and could not be put back.",
                outages.lost_elements,
            ),
            ("open_takes", "Pops and other takes that have yet to end.", clients.takes.count),
            (
                "late_messages",
                "Messages that are published when the outage ends.",
                clients.late_messages.waiting,
            ),
            (
                "lost_messages_total",
                "Messages that an outage has held up, and that may never have been published.",
                clients.late_messages.lost,
            ),
            (
                "recovered_takes_total",
                "Pops that an earlier proxy had not delivered, and this proxy has taken over.",
                counters.recovered_takes,
            ),
            (
                "unrecovered_takes_total",
                "Pops in an earlier proxy's journal that could not be recovered.",
                counters.unrecovered_takes,
            ),
            (
                "unjournaled_takes_total",
                "Pops that could not be recorded in the journal, so that a crash may lose them.",
                counters.unjournaled_takes,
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
