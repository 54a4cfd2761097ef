"""A stream behaves like plain dicts, through snapshots, copies, restores and undo."""

import random
from copy import deepcopy
from itertools import islice

import pytest
from tests.kv.server import Server
from tests.kv.test_contents import hash_of
from tests.support.soak import new_seeds

from quorate.protocol.stream_ids import ID_BYTES, next_id

GROUPS, CONSUMERS = (b"g", b"h"), (b"ann", b"bob", b"cy")


class Twin:
    """Ids are numbers. Each change returns the commands that do the same."""

    def __init__(self):
        self.entries, self.last = {}, 0
        self.read = dict.fromkeys(GROUPS, 0)
        self.pending = {group: {} for group in GROUPS}

    def some_ids(self, rng):
        first = rng.randrange(self.last + 1)
        ids = [*range(first, first + rng.choice([1, 5, 200]), rng.choice([1, 1, 3]))]
        return rng.choice([ids, ids[::-1]])

    def add(self, rng):
        calls, size = [], rng.choice([1, 1, 100, 2100, 5000])
        for _ in range(rng.choice([1, 30, 150])):
            self.last += rng.choice([1, 1, 2])
            self.entries[self.last] = [b"f", rng.randbytes(size)]
            calls.append(("XADD", "s", self.last, *self.entries[self.last]))
        return calls

    def delete(self, rng):
        ids = self.some_ids(rng)
        self.entries = {id_: fields for id_, fields in self.entries.items() if id_ not in ids}
        return [("XDEL", "s", *ids)]

    def trim(self, rng):
        length = rng.randrange(len(self.entries) // 2, len(self.entries) + 1)
        self.entries = dict([*self.entries.items()][len(self.entries) - length :])
        return [("XTRIM", "s", "MAXLEN", length)]

    def deliver(self, rng):
        group, consumer, count = rng.choice(GROUPS), rng.choice(CONSUMERS), rng.choice([1, 70, 200])
        for id_ in [each for each in self.entries if each > self.read[group]][:count]:
            self.pending[group][id_], self.read[group] = (consumer, 1), id_
        return [("XREADGROUP", "GROUP", group, consumer, "COUNT", count, "STREAMS", "s", ">")]

    def acknowledge(self, rng):
        group, ids = rng.choice(GROUPS), self.some_ids(rng)
        for id_ in ids:
            self.pending[group].pop(id_, None)
        return [("XACK", "s", group, *ids)]

    def claim(self, rng):
        group, consumer, ids = rng.choice(GROUPS), rng.choice(CONSUMERS), self.some_ids(rng)
        for id_ in ids:
            _, deliveries = self.pending[group].pop(id_, (None, 1))
            if id_ in self.entries:
                self.pending[group][id_] = consumer, deliveries + 1
        return [("XCLAIM", "s", group, consumer, 0, *ids, "FORCE")]

    def rewind(self, rng):
        group = rng.choice(GROUPS)
        self.read[group] = rng.randrange(self.last + 1)
        return [("XGROUP", "SETID", "s", group, self.read[group])]

    def remove(self, rng):
        group, consumer = rng.choice(GROUPS), rng.choice([*CONSUMERS, None])
        if consumer is None:
            self.read[group], self.pending[group] = 0, {}
            return [("XGROUP", "DESTROY", "s", group), ("XGROUP", "CREATE", "s", group, 0)]
        self.pending[group] = {k: v for k, v in self.pending[group].items() if v[0] != consumer}
        return [("XGROUP", "DELCONSUMER", "s", group, consumer)]

    def change(self, rng):
        often = (self.add, self.deliver, self.acknowledge, self.claim)
        return rng.choice([*often, *often, self.delete, self.trim, self.rewind, self.remove])(rng)

    def check(self, server, key, rng):
        start, end = sorted(rng.randrange(self.last + 2) for _ in range(2))
        inner = [[b"%d-0" % k, v] for k, v in self.entries.items() if start <= k <= end]
        assert server.read("XLEN", key) == len(self.entries)
        assert server.read("XRANGE", key, start, end) == inner
        assert server.read("XREVRANGE", key, f"{end}-0", start) == inner[::-1]
        for group, pending in self.pending.items():
            rows = [[b"%d-0" % k, name, 0, count] for k, (name, count) in sorted(pending.items())]
            assert server.read("XPENDING", key, group, "-", "+", 10**6) == rows
            counts = []
            for name in CONSUMERS:
                own = [row for row in rows if row[1] == name]
                assert server.read("XPENDING", key, group, "-", "+", 10**6, name) == own
                counts += [[name, b"%d" % len(own)]] * bool(own)
            summary = server.read("XPENDING", key, group)
            assert summary[0] == len(rows)
            assert not rows or summary[1:] == [rows[0][0], rows[-1][0], counts]


def undo(server, calls):
    endless = ("SRANDMEMBER", "set", -10_000_000_000)
    assert server.transact(*calls, ("SADD", "set", 1), endless).code == "EXECABORT"


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 2, *new_seeds(57)])
def test_same_as_its_twin(seed):
    rng, twin, server, undisturbed = random.Random(seed), Twin(), Server(), Server()

    def on_both(*calls):
        assert server.transact(*calls) == undisturbed.transact(*calls)

    on_both(*[("XGROUP", "CREATE", "s", group, 0, "MKSTREAM") for group in GROUPS])
    for _ in range(5):
        on_both(("COPY", "s", "copy", "REPLACE"))
        copied, digest, walk = deepcopy(twin), server.machine.digest(), server.machine.snapshot()
        sections = []
        for _ in range(12):
            if rng.random() < 0.3:
                dropped = deepcopy(twin)
                calls = [words for _ in range(3) for words in dropped.change(rng)]
                undo(server, [*calls, rng.choice([("DEL", "s"), ("RENAME", "s", "t"), ("PING",)])])
                undisturbed.enter()
            on_both(*twin.change(rng))
            sections += islice(walk, rng.randrange(3))
        twin.check(server, "s", rng)
        copied.check(server, "copy", rng)
        assert server.restored([*sections, *walk]).machine.digest() == digest
        assert server.machine.digest() == undisturbed.machine.digest()
        assert hash_of(server) == hash_of(undisturbed)
        assert server.read("MEMORY", "USAGE", "s") == undisturbed.read("MEMORY", "USAGE", "s")
        server = server.restart()


def test_next_id_carries_over_any_number_of_bytes():
    for number in [2**bits - 1 for bits in range(8 * ID_BYTES)]:
        assert next_id(number.to_bytes(ID_BYTES)) == (number + 1).to_bytes(ID_BYTES)
