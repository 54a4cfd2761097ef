"""The names from Redis Sentinel's protocol that nodes and proxies share."""

SWITCH_CHANNEL = b"+switch-master"
"""The channel on which a sentinel announces a new master."""


def service_names(*chosen: str | None) -> list[bytes]:
    """Returns the chosen names and `mymaster`, which Redis's docs and most applications use."""
    return [name.encode() for name in dict.fromkeys((*chosen, "mymaster")) if name]
