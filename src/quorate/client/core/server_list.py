"""The addresses at which a client looks for its cluster, and the order of a round.

The Clerk (`server_choice`) and `quorate.Redis` (`known_cluster`) both choose from such a list.
"""

from collections.abc import Iterable, Sequence

from quorate.protocol.addresses import parse_address


class ServerList:
    """The addresses that the program gave, and the newest list of members that a node has sent.

    Threads may share it: each change is one assignment.

    Attributes:
        given: the addresses from the program, at least one. They are never forgotten.
    """

    def __init__(self, given: Sequence[str]) -> None:
        assert given, "parse_servers refuses an empty list"
        self.given = tuple(given)
        self._newest: tuple[int, tuple[str, ...]] = (0, ())

    @property
    def members(self) -> tuple[str, ...]:
        return self._newest[1]

    @property
    def as_of(self) -> int:
        """The log index of `members`; it grows with each change of the members."""
        return self._newest[0]

    def set_members(self, members: tuple[str, ...], *, as_of: int) -> None:
        self._newest = (as_of, members)


def joined(*lists: Iterable[str]) -> tuple[str, ...]:
    """Returns the addresses in this order, each once."""
    return tuple(dict.fromkeys(address for addresses in lists for address in addresses))


def round_from(servers: tuple[str, ...], server: str, *, skip: int = 0) -> tuple[str, ...]:
    """Returns a round that begins `skip` places after `server`, if that is on the list."""
    first = servers.index(server) + skip if server in servers else 0
    return servers[first:] + servers[:first]


def addresses_in(items: Iterable[object]) -> tuple[str, ...]:
    """Returns the valid addresses in a node's reply, each once."""
    texts = [item.decode(errors="replace") for item in items if isinstance(item, bytes)]
    return joined(filter(address_or_none, texts))


def address_or_none(text: str) -> str | None:
    try:
        parse_address(text)
    except ValueError:
        return None
    return text
