"""The settings of a Clerk: limits and timeouts."""

import msgspec

_MOST = 2 * 10**12
"""Stands for larger numbers and for infinity: 23 days, nearly the longest timeout of `poll`."""


class DefaultNumber(int):
    """A setting that the program has not set, as opposed to the same number from the program."""


_REPLY_TIMEOUT_US = DefaultNumber(5_000_000)


class ClerkSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Limits and timeouts of a `Clerk` or `AsyncClerk`. The defaults suit almost every program.

    To limit how long a call may take, pass `timeout=` to the call instead. All times here are in
    microseconds. Raises `ValueError` for a number below 1.

    Attributes:
        window: the most writes that may wait for their replies; further writes wait to be sent.
            It must not exceed the window of the nodes.
        max_in_flight: the most requests on one connection that may wait for their replies; further
            requests wait to be sent.
        max_calls: the most calls in progress; a further call raises `TooManyCallsError`.
        connect_timeout_us: the timeout for connecting, and again for the node's first answer.
        reply_timeout_us: how long a connection may be silent in both directions while a
            reply is due. Then the Clerk tries another node. It is longer than the 3 s after which
            a node itself times a request out, so that the node's answer still arrives. Unless
            it is set, a node that is frozen or cut off is left within a second.
        rested_timeout_us: replaces `reply_timeout_us` on a connection that was idle for at least
            this long, until bytes move again. A firewall may have dropped it in the meantime.
        attempt_delay_us: how long to wait for a node's answer before trying the next one as well.
        leader_delay_us: how long to wait for the leader's answer before using another node, which
            has to forward each request to the leader.
        backoff_min_us: the longest pause after a first failure; it doubles with each further one.
        backoff_max_us: the longest pause of all. Each pause is drawn at random from the upper half
            of its range.
        leader_check_us: how often to ask which node leads and which nodes there are, while
            calls are made.
        learns_servers: whether to replace the given addresses by the list that the nodes give.
            If False, the Clerk uses only the given addresses and that of the leader.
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

    def __post_init__(self) -> None:
        # The compiled core takes only the annotated types, but programs write `5e6` too.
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
