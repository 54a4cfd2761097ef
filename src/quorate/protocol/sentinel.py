"""The names from Redis Sentinel's protocol that nodes and proxies share."""

SWITCH_CHANNEL = b"+switch-master"
"""The channel on which a sentinel announces a new master."""

EVENT_CHANNELS = frozenset(
    {SWITCH_CHANNEL, b"+sentinel", b"+slave", b"+slave-reconf-done", b"+replica-reconf-done"}
    | {b"+reboot", b"+sdown", b"-sdown", b"+odown", b"-odown"}
)
"""The events that make Sentinel clients connect to, or abandon, the address in the message."""


def service_names(*chosen: str | None) -> list[bytes]:
    """Returns the chosen names and `mymaster`, which Redis's docs and most applications use."""
    return [name.encode() for name in dict.fromkeys((*chosen, "mymaster")) if name]
