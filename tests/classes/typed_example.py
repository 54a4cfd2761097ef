"""What mypy has to see of a replicated class. Each `type: ignore` is an error that it must find."""

from typing import assert_type

from quorate import AsyncEmbeddedNode, EmbeddedNode, Replicated, command, query


class Bank(Replicated, version=2):
    total: int = 0

    @command
    def deposit(self, name: str, amount: int) -> int:
        assert_type(self.context.schedule(1, Bank.close, name), int)
        assert_type(self.context.random.choice([name]), str)
        self.context.schedule(1, Bank.close, amount)  # type: ignore[arg-type]
        return self.total

    @command(since=2)
    def close(self, name: str) -> None: ...

    @query
    def names(self) -> list[str]:
        return []


def blocking(bank: EmbeddedNode[Bank]) -> None:
    Bank().totals = 5  # type: ignore[attr-defined]
    assert_type(Bank().deposit("a", 5), int)
    assert_type(bank.call(Bank.deposit, "a", amount=5), int)
    assert_type(bank.call(Bank.names), list[str])
    bank.call(Bank.deposit, "a", "5")  # type: ignore[arg-type]
    bank.call(Bank.close)  # type: ignore[call-arg]


async def asynchronous(bank: AsyncEmbeddedNode[Bank]) -> None:
    assert_type(await bank.call(Bank.deposit, "a", 5), int)
    await bank.call(Bank.close, 5)  # type: ignore[arg-type]
