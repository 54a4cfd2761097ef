"""The scripts and libraries that a cluster keeps: their texts are replicated state.

Scripts are a cache, as in Redis: a client that gets `NOSCRIPT` sends the text again. Those of
`SCRIPT LOAD` are kept apart, so that a program that sends ever new texts by `EVAL` cannot evict
them. Libraries are never evicted. All limits belong to level 6.
"""

import hashlib
from collections import OrderedDict
from collections.abc import Iterable
from typing import Final

import msgspec

from quorate.kv.errors import CommandError
from quorate.kv.lua.sandbox import Sandbox
from quorate.kv.script_notes import ScriptNotes

SCRIPTS_LEVEL: Final = 6

MAX_EVALUATED_SCRIPTS: Final = 1_000
MAX_LOADED_SCRIPTS: Final = 10_000
MAX_SCRIPTS_BYTES: Final = 16 * 1024 * 1024
"""For each of the two kinds."""
MAX_FUNCTIONS: Final = 2_000
MAX_LIBRARIES_BYTES: Final = 8 * 1024 * 1024


class SavedScript(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """A script.

    Attributes:
        source: its whole text.
        flags: those of its first line; None if that does not begin with `#!`.
        is_loaded: whether `SCRIPT LOAD` has sent it.
    """

    source: bytes
    flags: tuple[str, ...] | None
    is_loaded: bool


class Function(msgspec.Struct, frozen=True, array_like=True):
    """What a library has registered."""

    name: bytes
    description: bytes | None
    flags: tuple[str, ...]


class Library(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The text of a `FUNCTION LOAD`, with its functions."""

    name: bytes
    source: bytes
    functions: tuple[Function, ...]

    @property
    def size(self) -> int:
        """The length of all its texts."""
        texts = [len(each.name) + len(each.description or b"") for each in self.functions]
        return len(self.source) + sum(texts)


def sha_of(source: bytes) -> bytes:
    """Returns the name of a script: its SHA-1 in hexadecimal."""
    return hashlib.sha1(source, usedforsecurity=False).hexdigest().encode()


class _Cache:
    """Scripts by name. The one that was used longest ago comes first, and is evicted first."""

    def __init__(self, most: int) -> None:
        self.scripts: OrderedDict[bytes, SavedScript] = OrderedDict()
        self._most = most
        self._size = 0

    def add(self, sha: bytes, script: SavedScript) -> None:
        self.scripts[sha] = script
        self._size += len(script.source)
        while len(self.scripts) > self._most or self._size > MAX_SCRIPTS_BYTES:
            self.discard(next(iter(self.scripts)))

    def discard(self, sha: bytes) -> None:
        if sha in self.scripts:
            self._size -= len(self.scripts.pop(sha).source)


class ScriptStore:
    """All scripts and libraries.

    Attributes:
        libraries: by name; read-only.
        functions: by name in lower case, each with its library; read-only.
        notes: no part of the state.
        sandbox: runs them; no part of the state either.
    """

    def __init__(self) -> None:
        self.libraries: dict[bytes, Library] = {}
        self.functions: dict[bytes, tuple[Library, Function]] = {}
        self.sandbox = Sandbox()
        self.notes = ScriptNotes()
        self.flush_scripts()

    def flush_scripts(self) -> None:
        self._caches = _Cache(MAX_EVALUATED_SCRIPTS), _Cache(MAX_LOADED_SCRIPTS)

    def use(self, sha: bytes) -> SavedScript | None:
        """Returns a script, which will be evicted last; None if there is no such."""
        for cache in self._caches:
            script = cache.scripts.get(sha)
            if script is not None:
                cache.scripts.move_to_end(sha)
                return script
        return None

    def add(self, sha: bytes, script: SavedScript) -> None:
        """Adds or replaces a script."""
        for cache in self._caches:
            cache.discard(sha)
        self._caches[script.is_loaded].add(sha, script)

    def set_libraries(self, libraries: Iterable[Library]) -> None:
        """Replaces all libraries. Of two with one name, the later one counts.

        Raises:
            CommandError: two functions have one name, or a limit is exceeded. Nothing has changed.
        """
        by_name = {library.name: library for library in libraries}
        functions: dict[bytes, tuple[Library, Function]] = {}
        for library in by_name.values():
            for function in library.functions:
                if function.name.lower() in functions:
                    name = function.name.decode(errors="replace")
                    raise CommandError(f"Function {name} already exists")
                functions[function.name.lower()] = library, function
        size = sum(library.size for library in by_name.values())
        if len(functions) > MAX_FUNCTIONS or size > MAX_LIBRARIES_BYTES:
            raise CommandError(
                f"all libraries together may have {MAX_FUNCTIONS} functions and "
                f"{MAX_LIBRARIES_BYTES} bytes: remove some with FUNCTION DELETE"
            )
        self.libraries, self.functions = by_name, functions

    def saved(self) -> list[SavedScript | Library]:
        """Returns the whole state, in the order in which `restore` takes it."""
        evaluated, loaded = self._caches
        return [*evaluated.scripts.values(), *loaded.scripts.values(), *self.libraries.values()]

    def restore(self, saved: SavedScript | Library) -> None:
        if isinstance(saved, SavedScript):
            self.add(sha_of(saved.source), saved)
        else:
            self.libraries[saved.name] = saved
            self.functions |= {each.name.lower(): (saved, each) for each in saved.functions}
