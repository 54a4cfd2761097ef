"""Tells the operator of outages and rejected commands, which only the clients would notice.

The proxy's process calls `check` a few times a second, so that commands cost nothing extra.
"""

from quorate.proxy.core.connection.client import ProxyClients

CHECK_PERIOD_US = 250_000
STALL_US = 400_000
"""It is an outage if a command has waited this long, and no node has served anything."""
SUMMARY_PERIOD_US = 10_000_000
"""The least time between two lines about rejected commands, or about lost messages."""


def oldest_wait_us(clients: ProxyClients) -> int:
    """Returns how long the oldest command has waited for the cluster, not for an element."""
    now = clients.host.now()
    return max(
        (
            now - max(each.pipeline.waiting_since, each.links.sender.now)
            for each in clients.find_busy()
            if each.execution.request is not None and not each.execution.is_blocked
        ),
        default=0,
    )


class ProxyWatch:
    def __init__(self, clients: ProxyClients) -> None:
        self._clients = clients
        self._outages = clients.links.route.cluster.outages
        self._checked_at = self._next_summary_at = self._next_losses_at = clients.host.now()
        self._timeouts = 0
        self._logged = dict(clients.counters.rejections)

    def check(self) -> None:
        now, rejections = self._clients.host.now(), self._clients.counters.rejections
        if (served_at := self._outages.served_at) < self._checked_at:
            waited_us = max(oldest_wait_us(self._clients), self._clients.waiters.probe_wait_us)
            since = max(now - waited_us, served_at)
            has_failed = rejections["outage"] > self._timeouts  # some libraries wait only briefly
            if has_failed or now - since >= STALL_US:
                self._outages.note_stall(min(since, self._checked_at), now)
        self._outages.ask_for_proof()
        self._checked_at, self._timeouts = now, rejections["outage"]
        if now >= self._next_losses_at and self._clients.late_messages.report_losses():
            self._next_losses_at = now + SUMMARY_PERIOD_US
        if now >= self._next_summary_at and rejections != self._logged:
            new = {reason: count - self._logged[reason] for reason, count in rejections.items()}
            counts = ", ".join(f"{count} ({reason})" for reason, count in new.items() if count)
            last = self._clients.counters.last_rejection
            self._clients.host.warn(f"commands were rejected: {counts}. The last got: {last}")
            self._logged, self._next_summary_at = dict(rejections), now + SUMMARY_PERIOD_US
