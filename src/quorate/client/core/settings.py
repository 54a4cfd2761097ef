"""The settings of a Clerk: limits and timeouts."""

import msgspec

_MOST = 2 * 10**12
"""Larger values and infinity are clamped to this: 23 days, nearly the longest `poll` timeout."""


class DefaultNumber(int):
    """Marks a default value, to distinguish it from the same number set by the application."""


_REPLY_TIMEOUT_US = DefaultNumber(5_000_000)


class ClerkSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Limits and timeouts of a `Clerk` or `AsyncClerk`. The defaults suit most applications.

    To limit how long a call may take, pass `timeout=` to the call instead. All times here are in
    microseconds. Raises `ValueError` for a number below 1.

    Attributes:
        window: the maximum number of writes awaiting a reply. Further writes are queued. This must
            not exceed the nodes' window.
        max_in_flight: the maximum number of requests awaiting a reply on one connection. Further
            requests are queued.
        max_calls: the maximum number of calls in progress. Further calls raise `TooManyCallsError`.
        connect_timeout_us: the timeout for connecting, and again for the node's first answer.
        reply_timeout_us: how long a connection may be silent in both directions while a reply is
            due, before the Clerk tries another node. The default exceeds the nodes' own request
            timeout of 3 s, so that a node's timeout reply still arrives. Unless you set this value,
            the Clerk leaves a frozen or partitioned node within a second.
        rested_timeout_us: replaces `reply_timeout_us` on a connection that was idle for at least
            this long, until bytes move again. A firewall may have dropped the idle connection.
        attempt_delay_us: how long to wait for a node's answer before also trying the next node.
        leader_delay_us: how long to wait for the leader's answer before using another node, which
            has to forward each request to the leader. If that node was slow to answer too, the wait
            is up to five times as long.
        backoff_min_us: the maximum delay after the first failure. It doubles with each further
            failure.
        backoff_max_us: the limit for that doubling. Each delay is chosen at random from the upper
            half of its range.
        leader_check_us: how often to refresh the leader and the member list while calls are being
            made.
        learns_servers: whether to replace the given addresses with the members that the nodes
            report. If False, the Clerk uses only the given addresses and the leader's address.
    """

    window: int = 1024
    max_in_flight: int = 2048
    max_calls: int = 16_384
    connect_timeout_us: int = 2_000_000
    reply_timeout_us: int = _REPLY_TIMEOUT_US
    rested_timeout_us: int = 1_000_000
    attempt_delay_us: int = 250_000
    leader_delay_us: int = 100_000
    backoff_min_us: int = 10_000
    backoff_max_us: int = 500_000
    leader_check_us: int = 5_000_000
    learns_servers: bool = True

    @property
    def hedges(self) -> bool:
        """Whether the Clerk leaves a silent node early, because `reply_timeout_us` is not set."""
        return isinstance(self.reply_timeout_us, DefaultNumber)

    def __post_init__(self) -> None:
        # The compiled core accepts only the annotated types, but applications also pass `5e6`.
        for name in ClerkSettings.__struct_fields__:
            if name == "learns_servers":
                msgspec.structs.force_setattr(self, name, bool(self.learns_servers))
            elif isinstance(number := getattr(self, name), DefaultNumber):
                continue
            elif number >= 1:
                msgspec.structs.force_setattr(self, name, int(min(number, _MOST)))
            else:
                raise ValueError(f"{name} must be at least 1; got {number}")
        if self.backoff_max_us < self.backoff_min_us:
            raise ValueError(
                "backoff_max_us must not be below backoff_min_us; "
                f"got {self.backoff_max_us} and {self.backoff_min_us}"
            )
