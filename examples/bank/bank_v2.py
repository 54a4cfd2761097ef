"""The bank's second release, in which a transfer's recipient pays a fee unless it is waived.

In your application you would edit the original class. This subclass shows only what changes.
"""

from typing import Annotated

import bank

from quorate import command, since

FEES = "fees"


class Bank(bank.Bank, version=2):
    waived: Annotated[set[str], since(2)] = set()

    def upgrade(self, version: int) -> None:
        if version == 2:
            self.open(FEES)

    @command(since=2)
    def waive_fees(self, account: str) -> None:
        self.waived.add(account)

    def _move(self, source: str, target: str, cents: int) -> None:
        super()._move(source, target, cents)
        # The first release charges no fee, so charge none until all nodes are upgraded.
        if self.context.version >= 2 and target not in self.waived:
            fee = cents // 100
            self.balances[target] -= fee
            self.balances[FEES] += fee
