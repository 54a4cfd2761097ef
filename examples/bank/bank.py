"""A replicated bank with accounts, and transfers that a customer can safely retry.

Money enters and leaves through the account `CASH`, so all balances add up to zero.
"""

from dataclasses import dataclass
from datetime import datetime

from quorate import Replicated, command, query

CASH = "cash"
KEY_LIFETIME_S = 24 * 3600


class BankError(Exception):
    """The bank rejected a call without changing anything."""


class NoSuchAccountError(BankError):
    pass


class OverdraftError(BankError):
    pass


@dataclass(frozen=True)
class Receipt:
    source: str
    target: str
    cents: int
    remaining: int
    date: datetime


class Bank(Replicated):
    balances: dict[str, int] = {CASH: 0}
    receipts: dict[str, Receipt] = {}  # by idempotency key

    @command
    def open(self, account: str) -> None:
        """Opens an account, unless it exists."""
        self.balances.setdefault(account, 0)

    @command
    def transfer(self, source: str, target: str, cents: int, key: str | None = None) -> Receipt:
        """Moves money between two accounts.

        Each call takes effect once, but a second call would be a second transfer. To retry safely
        after a timeout or a crash, pass the same `key`. The retry returns the original receipt.
        """
        if key is not None and (receipt := self.receipts.get(key)):
            if (receipt.source, receipt.target, receipt.cents) != (source, target, cents):
                raise BankError(f"the key {key} belongs to another transfer")
            return receipt
        self._move(source, target, cents)
        receipt = Receipt(source, target, cents, self.balances[source], self.context.date)
        if key is not None:
            self.receipts[key] = receipt
            self.context.schedule(KEY_LIFETIME_S, Bank.forget, key)
        return receipt

    @command
    def forget(self, key: str) -> None:
        self.receipts.pop(key, None)

    @query
    def balance(self, account: str) -> int:
        if account not in self.balances:
            raise NoSuchAccountError(account)
        return self.balances[account]

    def _move(self, source: str, target: str, cents: int) -> None:
        # Do all checks first, because an exception does not roll back earlier changes.
        for account in (source, target):
            if account not in self.balances:
                raise NoSuchAccountError(account)
        if cents <= 0:
            raise BankError(f"cannot transfer {cents} cents")
        if source != CASH and self.balances[source] < cents:
            raise OverdraftError(f"{source} has only {self.balances[source]} cents")
        self.balances[source] -= cents
        self.balances[target] += cents
