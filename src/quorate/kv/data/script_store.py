"""Stores the cluster's scripts and function libraries. Their source code is replicated state.

As in Redis, scripts are only cached: a client that gets `NOSCRIPT` sends the source again. Scripts
from `SCRIPT LOAD` have a separate cache, so that an application that keeps sending new scripts with
`EVAL` cannot evict them. Libraries are never evicted. The limits below apply since level 6.
"""

import hashlib
from collections import OrderedDict
from collections.abc import Iterable
from typing import Final

from quorate.kv.data.script_records import (
    Function,
    Library,
    Overrun,
    Overruns,
    SavedScript,
    ScriptFigures,
)
from quorate.kv.errors import RefusedError
from quorate.kv.lua.host import LEVEL_6, LEVEL_7, LEVEL_8
from quorate.kv.lua.sandbox import Sandbox
from quorate.protocol.levels import Since

MAX_EVALUATED_SCRIPTS: Final = 1_000
MAX_LOADED_SCRIPTS: Final = 10_000
MAX_SCRIPTS_BYTES: Final = 16 * 1024 * 1024
"""The size limit for each of the two caches."""
_LEAST_CACHE_BYTES: Final = 3 * 1024 * 1024
"""Room for the longest source, and for the scripts of several job libraries."""
_SCRIPT_BYTES: Final = 400
"""The memory of a cached script without its source."""
_COMPILED_SHARE: Final = 64
"""Scripts up to this part of `maxmemory` stay compiled, at five to eight times their length.

All libraries do, because a call of a kept function is not charged for compiling.
"""
MAX_FUNCTIONS: Final = 2_000
MAX_LIBRARIES_BYTES: Final = 8 * 1024 * 1024


def sha_of(source: bytes) -> bytes:
    """Returns the name of a script: its SHA-1 in hexadecimal."""
    return hashlib.sha1(source, usedforsecurity=False).hexdigest().encode()


_Entry = tuple[int, SavedScript]
"""The sequence number of a script's last use, and the script. Rollback sorts by that number."""


class _Cache:
    """An LRU cache of scripts by SHA-1, ordered with the least recently used first."""

    def __init__(self, most: int) -> None:
        self._entries: OrderedDict[bytes, _Entry] = OrderedDict()
        self._most = most
        self.size = 0
        self._uses = 0
        self.old_entries: dict[bytes, _Entry | None] | None = None  # None unless recording

    def __len__(self) -> int:
        return len(self._entries)

    @property
    def scripts(self) -> list[SavedScript]:
        return [script for _, script in self._entries.values()]

    def use(self, sha: bytes) -> SavedScript | None:
        entry = self._entries.get(sha)
        if entry is None:
            return None
        self._put_last(sha, entry[1])
        return entry[1]

    def add(self, sha: bytes, script: SavedScript) -> None:
        self._put_last(sha, script)
        self.size += len(script.source)
        while len(self._entries) > self._most or self.size > MAX_SCRIPTS_BYTES:
            self.discard(next(iter(self._entries)))

    def shrink(self, memory_bytes: int) -> None:
        while self.size + _SCRIPT_BYTES * len(self._entries) > memory_bytes:
            self.discard(next(iter(self._entries)))

    def discard(self, sha: bytes) -> None:
        if sha in self._entries:
            self._record(sha)
            self.size -= len(self._entries.pop(sha)[1].source)

    def undo(self) -> None:
        if self.old_entries:
            merged = {**self._entries, **self.old_entries}
            kept = [(sha, entry) for sha, entry in merged.items() if entry is not None]
            self._entries = OrderedDict(sorted(kept, key=lambda each: each[1][0]))
            self.size = sum(len(script.source) for script in self.scripts)

    def _put_last(self, sha: bytes, script: SavedScript) -> None:
        self._record(sha)
        self._uses += 1
        self._entries[sha] = self._uses, script
        self._entries.move_to_end(sha)

    def _record(self, sha: bytes) -> None:
        if self.old_entries is not None:
            self.old_entries.setdefault(sha, self._entries.get(sha))


class ScriptStore:
    """All scripts and libraries."""

    def __init__(self) -> None:
        self.libraries: dict[bytes, Library] = {}
        """The libraries by name; read-only."""
        self.functions: dict[bytes, tuple[Library, Function]] = {}
        """The functions by lower-case name, each with its library; read-only."""
        self.overruns = Overruns()
        self._measured: dict[bytes, Library] | None = None  # the libraries in `_library_bytes`
        self._library_bytes = 0
        self._sandboxes = [Sandbox(LEVEL_6), Sandbox(LEVEL_7), Sandbox(LEVEL_8)]
        self._caches: tuple[_Cache, _Cache]
        self.flush_scripts()
        self.end_recording()

    def sandbox(self, level: int, max_memory: int) -> Sandbox:
        """Returns the sandbox for a feature level. Sandboxes are not replicated state."""
        sandbox = self._sandboxes[(level >= Since.WORK_CEILING) + (level >= Since.SCRIPT_FORMULAS)]
        evaluated, loaded = self._caches
        size = evaluated.size + loaded.size
        if max_memory:
            size = min(size, max_memory // _COMPILED_SHARE)
        if self._measured is not self.libraries:
            self._measured = self.libraries
            self._library_bytes = sum([len(each.source) for each in self.libraries.values()])
        sandbox.allowed_bytes = size + self._library_bytes
        return sandbox

    def begin_recording(self) -> None:
        """Records all changes for `undo`, including changes of the order of eviction."""
        self._recorded = self._caches, self.libraries, self.functions
        for cache in self._caches:
            cache.old_entries = {}

    def undo(self) -> None:
        """Reverts all changes since `begin_recording`."""
        self._caches, self.libraries, self.functions = self._recorded
        for cache in self._caches:
            cache.undo()

    def end_recording(self) -> None:
        self._recorded = self._caches, self.libraries, self.functions
        for cache in self._caches:
            cache.old_entries = None

    def flush_scripts(self) -> None:
        self._caches = _Cache(MAX_EVALUATED_SCRIPTS), _Cache(MAX_LOADED_SCRIPTS)

    def use(self, sha: bytes) -> SavedScript | None:
        """Returns a script and marks it most recently used; None if it is not cached."""
        for cache in self._caches:
            script = cache.use(sha)
            if script is not None:
                return script
        return None

    def add(self, sha: bytes, script: SavedScript) -> None:
        """Adds or replaces a script."""
        for cache in self._caches:
            cache.discard(sha)
        self._caches[script.is_loaded].add(sha, script)

    def fit(self, max_memory: int) -> None:
        """Evicts scripts until each cache takes at most an eighth of `maxmemory`, if set."""
        if max_memory:
            for cache in self._caches:
                cache.shrink(max(_LEAST_CACHE_BYTES, max_memory // 8))

    def set_libraries(self, libraries: Iterable[Library]) -> None:
        """Replaces all libraries. If two have the same name, the later one wins.

        Raises:
            RefusedError: two functions share a name, or a limit is exceeded. Nothing has changed.
        """
        by_name = {library.name: library for library in libraries}
        functions: dict[bytes, tuple[Library, Function]] = {}
        for library in by_name.values():
            for function in library.functions:
                if function.name.lower() in functions:
                    name = function.name.decode(errors="replace")
                    raise RefusedError(f"Function {name} already exists")
                functions[function.name.lower()] = library, function
        size = sum(library.size for library in by_name.values())
        if len(functions) > MAX_FUNCTIONS or size > MAX_LIBRARIES_BYTES:
            raise RefusedError(
                f"all libraries together may have {MAX_FUNCTIONS} functions and "
                f"{MAX_LIBRARIES_BYTES} bytes: remove some with FUNCTION DELETE"
            )
        self.libraries, self.functions = by_name, functions

    def figures(self) -> ScriptFigures:
        return ScriptFigures(
            scripts=sum(map(len, self._caches)),
            libraries=len(self.libraries),
            functions=len(self.functions),
            script_bytes=sum(cache.size for cache in self._caches),
            library_bytes=sum(len(library.source) for library in self.libraries.values()),
            overruns=tuple(self.overruns.records),
        )

    def saved(self) -> list[SavedScript | Library | Overrun]:
        """Returns the whole state, in the order in which `restore` takes it."""
        evaluated, loaded = self._caches
        return [
            *evaluated.scripts,
            *loaded.scripts,
            *self.libraries.values(),
            *self.overruns.records,
        ]

    def restore(self, saved: SavedScript | Library | Overrun) -> None:
        if isinstance(saved, SavedScript):
            self.add(sha_of(saved.source), saved)
        elif isinstance(saved, Overrun):
            self.overruns.records.append(saved)
        else:
            self.libraries[saved.name] = saved
            self.functions |= {each.name.lower(): (saved, each) for each in saved.functions}
