"""An `ObjectStore` in memory, whose calls can be made to fail."""

import contextlib

from quorate.archive.object_store import ArchiveError, NoSuchObjectError, StoredObject
from quorate.runtime.stores.objects import is_directory, is_name, pieces_of
from quorate.storage.readables import ReadableBytes


class MemoryStore:
    """It passes the tests of the real stores, in `test_stores.py`.

    Attributes:
        contents: the objects by name; a test may damage or remove them.
        is_failing: every call raises `ArchiveError`, and changes nothing.
        loses_answers: `put` and `remove` take effect, and then raise `ArchiveError`.
    """

    def __init__(self):
        self.contents: dict[str, bytes] = {}
        self.is_failing = False
        self.loses_answers = False

    def location(self, name):
        return f"memory://store/{name}".removesuffix("/")

    def directories(self):
        self._fail_if(self.is_failing, "list", "")
        return sorted({name.split("/")[0] for name in self.contents.copy() if "/" in name})

    def objects(self, directory, *, after=""):
        assert is_directory(directory), directory
        self._fail_if(self.is_failing, "list", directory)
        for name, data in sorted(self.contents.copy().items()):
            if name.startswith(directory) and name > after:
                self._fail_if(self.is_failing, "list", directory)
                yield StoredObject(name, len(data))

    def put(self, name, content):
        assert is_name(name), name
        self._fail_if(self.is_failing, "write", name)
        self.contents[name] = b"".join(pieces_of(content, 2**20, location=self.location(name)))
        self._fail_if(self.loses_answers, "write", name)

    def read(self, name):
        assert is_name(name), name
        self._fail_if(self.is_failing, "read", name)
        return self.contents.get(name)

    @contextlib.contextmanager
    def open(self, name):
        data = self.read(name)
        if data is None:
            raise NoSuchObjectError(f"cannot read {self.location(name)}: it does not exist")
        yield ReadableBytes(data)

    def remove(self, names):
        self._fail_if(self.is_failing, "remove from", "")
        for name in names:
            assert is_name(name), name
            self.contents.pop(name, None)
        self._fail_if(self.loses_answers, "remove from", "")

    def _fail_if(self, condition, action, name):
        if condition:
            raise ArchiveError(f"cannot {action} {self.location(name)}: the store is switched off")
