"""The commands of the client protocol, by feature level."""

from collections.abc import Iterable

from quorate.kv.table.definition import Definition


class CommandTable:
    """All definitions. If two have the same name, the one of the later level wins.

    Attributes:
        commands: the latest definitions, by name in capitals, sorted.
        refusal: if not empty, why the table has no other commands.
    """

    def __init__(self, definitions: Iterable[Definition], *, refusal: str = "") -> None:
        self.refusal = refusal
        self._definitions = sorted(definitions, key=lambda each: (each.name.upper(), each.level))
        self._by_level: dict[int, dict[bytes, Definition]] = {}
        self.commands = self.at(max([each.level for each in self._definitions]))

    def at(self, level: int) -> dict[bytes, Definition]:
        """Returns the commands of a cluster with this feature level; read-only."""
        if level not in self._by_level:
            self._by_level[level] = {
                each.name.upper().encode(): each
                for each in self._definitions
                if each.level <= level
            }
        return self._by_level[level]
