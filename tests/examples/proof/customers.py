"""Customers that pay a shop without a pause, and keep their own record of every payment.

Each account has one customer, and one payment at a time. So its balance is known exactly, and the
next receipt or read shows a payment that was lost or doubled.
"""

import contextlib
import itertools
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from tests.support.eventually import HANG_S, eventually

from quorate import NotExecutedError, OutcomeUnknownError

PRICE = 100
FUNDS = 10**12
_RETRY_PAUSE_S = 0.01


@dataclass
class AccountRecord:
    """What a customer knows of an account.

    Attributes:
        funds: its balance before the first payment.
        payments: how many were acknowledged.
        is_in_doubt: whether one more has an unknown outcome. The account is not used after that.
    """

    name: str
    funds: int
    payments: int = 0
    is_in_doubt: bool = False

    def check(self, balance):
        paid, rest = divmod(self.funds - balance, PRICE)
        assert not rest, f"{self} has a balance of {balance}"
        assert paid >= self.payments, f"lost: the bank has {paid} payments of {self}"
        assert paid <= self.payments + self.is_in_doubt, f"doubled: {paid} payments of {self}"


class Customers(contextlib.AbstractContextManager):
    """Threads that pay until the context is left.

    Half of them repeat a payment with its key, on any node. The others use no key, because a key
    would hide a command that the nodes have executed twice.

    Attributes:
        ledger: a record for each account.
    """

    def __init__(self, nodes, count):
        self._nodes = nodes
        self._rng = random.Random()
        self._stopping = threading.Event()
        self._is_abandoned = False  # after a failure, no call is repeated
        self._threads = ThreadPoolExecutor(count)
        self.ledger = []
        self._insist("open", account="shop")
        self._runs = [self._threads.submit(self._run, number) for number in range(count)]

    def __exit__(self, kind, *_):
        self._is_abandoned = kind is not None
        self._stopping.set()
        self._threads.shutdown(wait=False)
        if not self._is_abandoned:
            for run in self._runs:
                run.result()

    @property
    def payments(self):
        return sum(account.payments for account in self.ledger)

    def wait_for_payments(self, count):
        goal = self.payments + count

        def is_reached():
            for run in self._runs:
                if run.done():
                    run.result()
            return self.payments >= goal

        eventually(is_reached, f"{count} more payments")

    def audit(self, node):
        """Compares the ledger with the balances on one node; returns the fees for payments."""

        def balance(account):
            return self._insist("balance", node, account=account)

        balances = {account.name: balance(account.name) for account in self.ledger}
        for account in self.ledger:
            account.check(balances[account.name])
        funds, fees = FUNDS * len(self.ledger), balance("fees")
        assert balance("cash") == -funds
        assert sum(balances.values()) + balance("shop") + fees == funds
        return fees - sum(FUNDS - account.funds for account in self.ledger)

    def _run(self, number):
        for serial in itertools.count():
            if self._stopping.is_set():
                return
            name = f"customer-{number}-{serial}"
            self._insist("open", account=name)
            self._insist("transfer", source="cash", target=name, cents=FUNDS, key=name)
            account = AccountRecord(name, self._insist("balance", account=name))
            assert account.funds in (FUNDS, FUNDS - FUNDS // 100), "version 2 takes a fee"
            self.ledger.append(account)
            while not (account.is_in_doubt or self._stopping.is_set()):
                self._pay(account, has_key=number % 2 == 0)

    def _pay(self, account, *, has_key):
        payment = {"source": account.name, "target": "shop", "cents": PRICE}
        try:
            if has_key:
                key = f"{account.name}/{account.payments}"
                receipt = self._insist("transfer", key=key, **payment)
            else:
                receipt = self._insist("transfer", repeat=NotExecutedError, **payment)
        except OutcomeUnknownError:
            account.is_in_doubt = True
            return
        account.payments += 1
        account.check(receipt["remaining"])
        account.check(self._insist("balance", account=account.name))

    def _insist(
        self, method, node=None, repeat=(NotExecutedError, OutcomeUnknownError), **arguments
    ):
        """Repeats a call after these errors, on one node or on any."""
        deadline = time.perf_counter() + HANG_S
        while time.perf_counter() < deadline and not self._is_abandoned:
            target = node or self._rng.choice(self._nodes.members)
            with contextlib.suppress(repeat):
                return self._nodes.call(target, method, **arguments)
            time.sleep(_RETRY_PAUSE_S)
        raise AssertionError(f"no answer to {method}({arguments})")
