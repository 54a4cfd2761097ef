"""Three releases of one class. Each is defined in a function, so that all have one name."""

# ruff: noqa: RUF012 - each instance gets a copy of a default

from dataclasses import dataclass
from enum import Enum
from typing import Annotated

from quorate import Replicated, command, query, since
from quorate.classes.host import ClassHost


def first_release():
    class Kind(Enum):
        PRIVATE = 1

    @dataclass
    class Account:
        balance: int
        kind: Kind = Kind.PRIVATE

    @dataclass(frozen=True)
    class Tag:
        text: str

    class Bank(Replicated):
        accounts: dict[str, Account] = {}
        tags: set[Tag] = set()

        @command
        def open(self, name: str, balance: int = 0) -> Account:
            self.accounts[name] = Account(balance)
            self.tags.add(Tag(name))
            return self.accounts[name]

        @query
        def names(self) -> list[str]:
            return list(self.accounts)

    return Bank


def second_release():
    """Adds one of everything. Its old command sets what is new, without asking for the version."""

    class Kind(Enum):
        BUSINESS = 1
        PRIVATE = 2

    @dataclass
    class Account:
        balance: int
        opened: Annotated[float, since(2)] = 0.0
        kind: Kind = Kind.PRIVATE

    @dataclass(frozen=True)
    class Tag:
        text: str
        weight: Annotated[int, since(2)] = 0

    class Bank(Replicated, version=2):
        upgrades: Annotated[list[int], since(2)] = []
        openings: Annotated[int, since(2)] = 0
        tags: set[Tag] = set()
        accounts: dict[str, Account] = {}

        @command
        def open(self, name: str, balance: int = 0, bonus: Annotated[int, since(2)] = 0) -> Account:
            self.accounts[name] = Account(balance + bonus, self.context.now)
            self.tags.add(Tag(name, weight=1))
            self.openings += 1
            return self.accounts[name]

        @command(since=2)
        def close(self, name: str) -> None:
            del self.accounts[name]

        @query
        def names(self) -> list[str]:
            return list(self.accounts)

        def upgrade(self, version):
            self.upgrades.append(version)

    return Bank


def third_release():
    class Bank(second_release(), version=3):
        pass

    return Bank


def host_of(cls):
    return ClassHost(cls, report=lambda _incident: None)
