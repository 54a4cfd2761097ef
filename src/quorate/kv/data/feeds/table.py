"""All feeds of a cluster, and a search for those that cover a key.

The search is one bisection, however many feeds there are. Let Q be the greatest prefix that is not
greater than the key. Any prefix P of the key has P <= Q <= key, so Q begins with P too. It is
therefore enough to keep, for each Q, the few feeds whose prefixes Q begins with: its *chain*.
"""

from bisect import bisect_right
from collections.abc import Iterable
from typing import Final

from quorate.kv.data.feeds.feed import INTERNAL_PREFIX, Feed


class FeedTable:
    """A set of feeds. It never changes, so snapshots and undo need no copy.

    Attributes:
        by_stream: the feeds, in the order of the names of their streams.
        most_per_key: the greatest number of feeds that cover one key.
    """

    def __init__(self, feeds: Iterable[Feed]) -> None:
        self.by_stream = {feed.stream: feed for feed in sorted(feeds, key=_stream_of)}
        self.most_per_key = 0
        self._prefixes: list[bytes] = []
        self._chains: list[list[Feed]] = [[]]  # the first is for keys before all prefixes
        for feed in sorted(self.by_stream.values(), key=_prefix_of):
            chain = [*_covering(self._chains[-1], feed.prefix), feed]
            self._prefixes.append(feed.prefix)
            self._chains.append(chain)
            self.most_per_key = max(self.most_per_key, len(chain))

    def covering(self, key: bytes) -> list[Feed]:
        """Returns the feeds that report the changes of a key."""
        if key.startswith(INTERNAL_PREFIX):
            return []
        return _covering(self._chains[bisect_right(self._prefixes, key)], key)

    def concerns(self, key: bytes) -> bool:
        """Whether a feed covers a key, or has it as its stream."""
        return key in self.by_stream or bool(self.covering(key))

    def without(self, stream: bytes) -> list[Feed]:
        """Returns all feeds but the one with this stream."""
        return [feed for feed in self.by_stream.values() if feed.stream != stream]


def _covering(chain: list[Feed], key: bytes) -> list[Feed]:
    return [feed for feed in chain if key.startswith(feed.prefix)]


def _stream_of(feed: Feed) -> bytes:
    return feed.stream


def _prefix_of(feed: Feed) -> bytes:
    return feed.prefix


NO_FEEDS: Final = FeedTable(())
