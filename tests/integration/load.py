"""Threads that write until a test ends them, and a record of what they were told."""

import threading
from collections import Counter, defaultdict

from quorate.client.clerk.blocking import Clerk
from quorate.client.core.errors import OutcomeUnknownError

CLERKS = 8
KEYS = 4


class Workers:
    """Runs functions in threads until the context is left.

    Args:
        functions: each is called with its position in this list, and returns when `stopping` is
            set.

    Attributes:
        stopping: set when the context is left.
    """

    def __init__(self, functions):
        self.stopping = threading.Event()
        self._threads = [
            threading.Thread(target=function, args=(number,))
            for number, function in enumerate(functions)
        ]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self._threads:
            thread.join()


class Ledger:
    """Records which elements clients have appended, and with what outcome.

    An element is unique: `client.number;`. Each client uses its own part, so threads may share a
    ledger.
    """

    def __init__(self):
        self._acknowledged = defaultdict(list)
        self._unknown = defaultdict(list)

    @staticmethod
    def element(client, number):
        return b"%d.%d;" % (client, number)

    def acknowledge(self, client, number):
        self._acknowledged[client].append(number)

    def leave_open(self, client, number):
        """Records an unknown outcome: the append was executed once or not at all."""
        self._unknown[client].append(number)

    @property
    def acknowledged(self):
        return self._elements(self._acknowledged)

    @property
    def unknown(self):
        return self._elements(self._unknown)

    def _elements(self, numbers):
        return {self.element(c, n) for c, own in list(numbers.items()) for n in list(own)}

    def check(self, values):
        """Checks that nothing was lost, doubled or reordered.

        Args:
            values: the values of all keys that were appended to.
        """
        counts = Counter(element + b";" for value in values for element in value.split(b";")[:-1])
        acknowledged, unknown = self.acknowledged, self.unknown
        assert acknowledged - counts.keys() == set(), "acknowledged, but lost"
        assert {element for element, count in counts.items() if count > 1} == set(), "doubled"
        assert counts.keys() - acknowledged - unknown == set(), "never appended, or not executed"
        for value in values:
            _check_order(value)


def _check_order(value):
    """Checks that each client's elements are in the order in which it appended them."""
    last = {}
    for element in value.split(b";")[:-1]:
        client, _, number = element.partition(b".")
        assert last.get(client, -1) < int(number), f"{element!r} is out of order"
        last[client] = int(number)


def check_each_node(cluster, ledger, keys):
    """Checks the values of these keys on every node of a `ProcessCluster`."""
    cluster.wait_until_caught_up()
    for node in cluster.nodes:
        with cluster.connect(node) as client:
            ledger.check([value for value in client.call("MGET", *keys) if value is not None])


class AppendLoad(Workers):
    """Clerks that append to a few common keys.

    Attributes:
        keys: the keys.
        done: how many appends have ended.
    """

    def __init__(self, servers, ledger, prefix):
        self.keys = [f"{prefix}-{number}" for number in range(KEYS)]
        self.done = 0
        self._servers = servers
        self._ledger = ledger
        super().__init__([self._run] * CLERKS)

    def _run(self, client):
        number = 0
        with Clerk(self._servers) as clerk:
            while not self.stopping.is_set():
                key = self.keys[number % KEYS]
                try:
                    clerk.append(key, self._ledger.element(client, number), timeout=60)
                    self._ledger.acknowledge(client, number)
                except OutcomeUnknownError:
                    self._ledger.leave_open(client, number)
                number += 1
                self.done += 1  # threads may lose a count, which does no harm here
