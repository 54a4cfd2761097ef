"""What happens to the bank's nodes while customers pay, and the audit at the end."""

from tests.examples.proof.customers import Customers
from tests.examples.proof.nodes import BankNodes
from tests.support.eventually import eventually


class Faults:
    """Each fault begins in a whole cluster, and starts again the nodes that it kills."""

    def __init__(self, nodes, customers, rng, payments):
        self._nodes = nodes
        self._customers = customers
        self._rng = rng
        self._payments = payments

    def settle(self):
        """Waits until the cluster is whole and has taken more payments; returns its leader."""
        self._nodes.wait_until_whole()
        self._customers.wait_for_payments(self._payments)
        return self._nodes.wait_until_whole().id

    def kill_leader(self, leader):
        self._restart(leader)

    def kill_follower(self, leader):
        self._restart(self._rng.choice([each for each in self._nodes.members if each != leader]))

    def kill_all(self, _leader):
        for node in self._nodes.members:
            self._nodes.kill(node)
        for node in self._nodes.members:
            self._nodes.start(node)

    def replace_disk(self, _leader):
        self._restart(self._rng.choice(list(self._nodes.members)), is_disk_lost=True)

    def add_fourth_member(self, _leader):
        self._nodes.releases[4] = 2
        self._nodes.start(4)

    def upgrade_one_node(self, _leader):
        node = self._rng.choice(self._old_members())
        self._nodes.releases[node] = 2
        self._restart(node)

    def _old_members(self):
        return [node for node, release in self._nodes.releases.items() if release == 1]

    def _restart(self, node, *, is_disk_lost=False):
        self._nodes.kill(node)
        if is_disk_lost:
            self._nodes.empty_disk(node)
        self._customers.wait_for_payments(self._payments)
        self._nodes.start(node)


REPEATABLE = (Faults.kill_leader, Faults.kill_follower, Faults.kill_all, Faults.replace_disk)
GROWTH = (Faults.upgrade_one_node, Faults.add_fourth_member, *[Faults.upgrade_one_node] * 2)
"""The fourth member has the second release, and joins while both releases run."""


def prove(directory, plan, rng, *, customers, payments):
    """Runs the bank through faults, and audits every member.

    Args:
        directory: for programs, data and logs.
        plan: methods of `Faults`, among them those of `GROWTH` in their order.
        rng: chooses the nodes.
        customers: how many pay at the same time.
        payments: how many have to succeed while a node is down, and between two faults.
    """
    with BankNodes(directory) as nodes:
        for node in nodes.members:
            nodes.start(node)
        nodes.wait_until_whole()
        with Customers(nodes, customers) as load:
            faults = Faults(nodes, load, rng, payments)
            for fault in plan:
                leader = faults.settle()
                print(f"{load.payments:>8} payments, node {leader} leads: {fault.__name__}")
                fault(faults, leader)
            eventually(lambda: nodes.wait_until_whole().machine.version == 2, "version 2")
            faults.settle()
        (fees,) = {load.audit(node) for node in nodes.members}
        assert 0 < fees < load.payments, "only the payments of version 2 have a fee"
        assert len(nodes.members) == 4
    in_doubt = sum(account.is_in_doubt for account in load.ledger)
    print(f"{load.payments} payments and {in_doubt} of unknown outcome: none lost, none doubled")
