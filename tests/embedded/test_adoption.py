"""A class whose nodes disagree without a majority stops, until it adopts one node's state."""

# ruff: noqa: RUF012 - each instance gets a copy of a default
import contextlib
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.embedded.shelf import QUICK
from tests.support.eventually import eventually
from tests.support.in_process import quorate

from quorate import ClassClient, EmbeddedNode, NotExecutedError, Replicated, command, query
from quorate.runtime.net.local_ports import free_ports

pytestmark = pytest.mark.long
ADVICE = "disagree.*`quorate adopt`"


class Shop(Replicated):
    orders: dict[str, str] = {}

    @command
    def put(self, item: str) -> None:
        self.orders[item] = item

    @command
    def order(self, item: str) -> str:
        self.orders[item] = str(uuid.uuid4())
        return self.orders[item]

    @query
    def everything(self) -> dict[str, str]:
        return self.orders

    @query
    def has(self, item: str) -> bool:
        return item in self.orders


class Shops:
    def __init__(self, directory):
        self.addresses = [f"127.0.0.1:{port}" for port in free_ports(10)]
        self.directory, self.nodes = directory, {}
        self.size, self.has_admin = 3, False

    def start(self, *nodes):
        for node in nodes:
            members = dict(enumerate(self.addresses[: max(node, self.size)], 1))
            port = {"admin": self.addresses[4 + node], "serves_calls": True}
            self.nodes[node] = EmbeddedNode(
                Shop,
                node=node,
                members=members,
                directory=self.directory / str(node),
                settings=QUICK,
                **(port if self.has_admin else {}),
            )
            self.nodes[node].start()

    def stop(self, *nodes):
        for node in nodes or list(self.nodes):
            self.nodes.pop(node).close()

    def disagree(self):
        self.nodes[1].call(Shop.put, "sample")
        self.nodes[1].call(Shop.order, "tea")
        self.wait_until_stopped()

    def wait_until_stopped(self):
        def have_stopped():
            statuses = [node.status() for node in self.nodes.values()]
            return all(each.quarantine and each.snapshot_index for each in statuses)

        eventually(have_stopped, "all nodes are quarantined, and have a snapshot")

    def snapshot_of(self, name):
        return b"".join(path.read_bytes() for path in (self.directory / str(name)).glob("*snap*"))

    def adopt(self, node):
        self.stop(node)
        result = quorate("adopt", "--data-dir", str(self.directory / str(node)))
        assert result.returncode == 0, result.stderr
        self.start(node)

    def common_orders(self):
        """Waits until all nodes serve the same orders, and returns them."""

        def answers():
            try:
                found = [node.call(Shop.everything) for node in self.nodes.values()]
            except NotExecutedError:
                return None
            return found[0] if all(each == found[0] for each in found) else None

        return eventually(answers, "all nodes serve")


@pytest.fixture
def shops(tmp_path):
    made = Shops(tmp_path)
    yield made
    made.stop()


def test_the_class_stops_also_after_a_restart_and_adopts_the_state_that_callers_saw(shops):
    shops.start(1, 2, 3)
    shops.nodes[1].call(Shop.put, "sample")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(shops.nodes[2].wait_until, Shop.has, "coffee")
        returned = shops.nodes[1].call(Shop.order, "tea")
        with pytest.raises(NotExecutedError, match=ADVICE):
            waiting.result()
    shops.wait_until_stopped()
    shops.stop()
    shops.start(1, 2, 3)
    for node in shops.nodes.values():
        with pytest.raises(NotExecutedError, match=f"never will be.*{ADVICE}"):
            node.call(Shop.put, "rejected")
    (chosen,) = [node for node in (1, 2, 3) if returned.encode() in shops.snapshot_of(node)]
    shops.adopt(chosen)
    assert shops.common_orders() == {"sample": "sample", "tea": returned}
    for node in {1, 2, 3} - {chosen}:
        assert b"sample" in shops.snapshot_of(f"{node}/old-1")
    shops.stop()
    shops.start(*{1, 2, 3} - {chosen})
    shops.nodes[chosen % 3 + 1].call(Shop.put, "later")
    assert shops.common_orders() == {"sample": "sample", "tea": returned, "later": "later"}


def test_a_voter_that_was_down_all_the_time_adopts_the_state_too(shops):
    shops.size = 4
    shops.start(1, 2, 3, 4)
    shops.nodes[4].call(Shop.put, "sample")
    shops.stop(4)
    shops.disagree()
    shops.adopt(2)
    orders = shops.common_orders()
    shops.start(4)
    with contextlib.suppress(NotExecutedError):  # it must never answer from its own replay
        assert shops.nodes[4].call(Shop.everything) == orders
    assert shops.common_orders() == orders


def test_the_later_of_two_choices_wins_and_a_class_can_stop_again(shops):
    shops.start(1, 2, 3)
    for _ in range(2):
        shops.disagree()
        shops.stop(3)
        shops.adopt(1)
        shops.start(3)
        shops.adopt(3)
        assert shops.common_orders()["tea"].encode() in shops.snapshot_of(3)


def test_a_client_is_told_and_a_new_member_gets_the_adopted_state(shops):
    shops.has_admin = True
    shops.start(1, 2, 3)
    with ClassClient(Shop, shops.addresses[5:8]) as client:
        client.call(Shop.put, "first")
        shops.disagree()
        for call in ((Shop.put, "rejected"), (Shop.everything,)):
            with pytest.raises(NotExecutedError, match=ADVICE):
                client.call(*call)
        shops.adopt(3)
        orders = shops.common_orders()
        assert client.call(Shop.everything) == orders
        assert "rejected" not in orders
    shops.start(4)
    assert shops.common_orders() == orders
    eventually(lambda: sum(m.votes for m in shops.nodes[4].status().members) == 4, "it votes")


def test_adopt_rejects_a_running_node_and_a_directory_without_data(shops, tmp_path):
    shops.start(1)
    for directory in (tmp_path / "1", tmp_path):
        assert quorate("adopt", "--data-dir", str(directory)).returncode == 1
