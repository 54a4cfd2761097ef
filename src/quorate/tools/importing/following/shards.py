"""The servers that together have all keys of a source: one, or the masters of a Redis Cluster.

Shards have no key in common, so the order between their changes does not matter. That holds only
while no slot moves: a moved key is a `DEL` of one shard and a `RESTORE` of another, in no known
order. So the import stops when a node reports a move or another layout, and when a shard changes a
key outside its slots, which also reveals a slot that has moved away and back between two checks.
"""

from collections.abc import Iterator

from quorate.protocol.addresses import parse_address
from quorate.tools.importing.reports import ImportFailedError
from quorate.tools.importing.slots import SLOTS, OwnLine, Shard, own_line_in, shards_in
from quorate.tools.importing.source import Source, fields_of, slots_have_moved


class Shards:
    """Connections to all servers of a source. The methods raise `ImportFailedError`.

    Args:
        given: the server that the operator has named.
    """

    def __init__(self, given: Source) -> None:
        self._given = given
        self._sources = [given]
        self._layout: dict[str, frozenset[int]] = {}
        self._only_counts_shards = False

    def __iter__(self) -> Iterator[Source]:
        return iter(self._sources)

    def __len__(self) -> int:
        return len(self._sources)

    @property
    def first(self) -> Source:
        return self._sources[0]

    def close(self) -> None:
        for source in (self._given, *self._sources):
            source.close()

    def connect(self) -> None:
        """Finds the servers. A replica stands in for its master only if that has all keys."""
        given = self._given
        given.connect()
        if not given.is_in_cluster:
            return
        if not given.allows(b"CLUSTER", b"SLOTS") and given.allows(b"CLUSTER", b"INFO"):
            self._only_counts_shards = True  # which is enough for a single shard
            self.check_slots()
            return
        shards, given_id = _shards_of(given), _own_line_of(given).node_id
        if (served := sum(len(shard.slots) for shard in shards)) < SLOTS:
            raise ImportFailedError(
                f"the source {given.address} is a node of a Redis Cluster that serves only "
                f"{served:,} of {SLOTS:,} slots: repair it with `redis-cli --cluster fix`, or "
                "import the files of each shard with --replace"
            )
        self._layout = _layout_of(shards)
        if len(shards) > 1 or not given.is_replica:
            self._sources = []
            for shard in shards:
                self._add(given if shard.node_id == given_id else None, shard)
        self.check_slots()

    def _add(self, source: Source | None, shard: Shard) -> None:
        if source is None:
            source = Source(shard.address, self._given.access)
            try:
                source.connect()
            except ImportFailedError as error:
                raise ImportFailedError(
                    f"{error}. The Redis Cluster names this address for one of its masters, and "
                    "the import has to reach them all"
                ) from None
        self._sources.append(source)
        if not source.is_in_cluster or _own_line_of(source).node_id != shard.node_id:
            raise ImportFailedError(
                f"the Redis Cluster names {shard.address} for one of its masters, but another "
                "server answers there: run the import where the clients of that cluster run"
            )
        if source.is_replica:
            raise slots_have_moved(f"{source.address} is no longer a master")
        if len(shard.slots) < SLOTS:
            source.slots = shard.slots

    def check_slots(self) -> None:
        """Raises an error if any server knows of a slot that is moving, or has another master."""
        if self._only_counts_shards:
            _check_is_one_shard(self._given)
        for source in self._sources if self._layout else []:
            if moving := _own_line_of(source).moving_slots:
                raise slots_have_moved(f"{source.address} is moving slot {moving[0]}")
            if _layout_of(_shards_of(source)) != self._layout:
                raise slots_have_moved(f"{source.address} names other masters for some slots")


def _check_is_one_shard(source: Source) -> None:
    if fields_of(source.ask(b"CLUSTER", b"INFO")).get("cluster_size") not in {"0", "1"}:
        raise ImportFailedError(
            f"the source {source.address} is a node of a Redis Cluster with several shards: allow "
            "its user +cluster|slots +cluster|nodes on each master"
        )


def _shards_of(source: Source) -> list[Shard]:
    host, _ = parse_address(source.address)
    return shards_in(source.ask(b"CLUSTER", b"SLOTS"), host)


def _own_line_of(source: Source) -> OwnLine:
    return own_line_in(source.ask(b"CLUSTER", b"NODES"))


def _layout_of(shards: list[Shard]) -> dict[str, frozenset[int]]:
    return {shard.node_id: shard.slots for shard in shards}
