"""Tests the bank under simulated crashes, network partitions and disk loss.

Run `pytest` in this directory.
"""

import contextlib

import bank_v2
import pytest
from bank import CASH, Bank, BankError, OverdraftError

from quorate import NotExecutedError, OutcomeUnknownError

CUSTOMERS = ["ada", "bob"]
WAGE = 1000


async def customer(node):
    """Moves money between a few accounts, often trying to overdraw them."""
    for account in CUSTOMERS:
        await node.call(Bank.open, account)
    for _ in range(10):
        source, target = node.random.sample([CASH, *CUSTOMERS], 2)
        cents = node.random.randint(1, 500)
        with contextlib.suppress(OverdraftError):
            await node.call(Bank.transfer, source, target, cents)
        await node.call(Bank.balance, source)


async def employer(node):
    """Pays a new employee once, however often the call times out."""
    account = f"employee-{node.random.getrandbits(64)}"
    await node.call(Bank.open, account)
    while True:
        with contextlib.suppress(NotExecutedError, OutcomeUnknownError):
            await node.with_timeout(0.2).call(Bank.transfer, CASH, account, WAGE, key=account)
            break
    assert await node.call(Bank.balance, account) > 0


def books_are_right(bank):
    assert sum(bank.balances.values()) == 0, "money has appeared or vanished"
    for account, cents in bank.balances.items():
        assert account == CASH or cents >= 0, f"{account} is overdrawn"
        assert not account.startswith("employee") or cents <= WAGE, f"{account} was paid twice"


def test_books_stay_right(simulation):
    simulation.run(Bank, clients=[customer, employer] * 3, invariant=books_are_right)


def test_upgrade_node_by_node(simulation):
    simulation.run(
        Bank, upgrade_to=bank_v2.Bank, clients=[customer, employer] * 3, invariant=books_are_right
    )


def test_key_belongs_to_one_transfer():
    bank = Bank()  # without any node
    bank.open("ada")
    assert bank.transfer(CASH, "ada", 5, key="a") == bank.transfer(CASH, "ada", 5, key="a")
    with pytest.raises(BankError, match="another transfer"):
        bank.transfer(CASH, "ada", 6, key="a")
    assert bank.balance("ada") == 5
