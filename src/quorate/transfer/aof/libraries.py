"""The libraries of functions that remain after the `FUNCTION` commands of append-only files."""

from quorate.kv.errors import CommandError
from quorate.kv.table.shebang import library_name
from quorate.transfer.loading import Words
from quorate.transfer.rdb import read_libraries
from quorate.transfer.records import LibraryRecord


class Libraries:
    """Keeps the code of each library by its name."""

    def __init__(self) -> None:
        self._by_name: dict[bytes, LibraryRecord] = {}

    def records(self) -> list[LibraryRecord]:
        return list(self._by_name.values())

    def add(self, record: LibraryRecord) -> None:
        try:
            name = library_name(record.code)
        except CommandError:  # the cluster will say why it does not load
            name = record.code
        self._by_name[name] = record

    def execute(self, arguments: Words) -> None:
        """Executes `FUNCTION`. Raises `ValueError` or `IndexError` for unknown arguments."""
        match arguments[1].upper(), arguments[2:]:
            case b"LOAD", [*_, code]:
                self.add(LibraryRecord(code))
            case b"DELETE", [name]:
                self._by_name.pop(name, None)
            case b"FLUSH", _:
                self._by_name.clear()
            case b"RESTORE", [payload, *policy]:
                if b"FLUSH" in map(bytes.upper, policy):
                    self._by_name.clear()
                for record in read_libraries(payload):
                    self.add(record)
            case _:
                raise ValueError(arguments[1])
