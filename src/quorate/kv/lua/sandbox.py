"""The sandbox's entry point: runs scripts and functions, skipping a leading `#!` line."""

from typing import Any

from quorate.kv.errors import RefusedError
from quorate.kv.lua.host import Host, Registered, Rules
from quorate.kv.lua.native.loading import HAS_NATIVE
from quorate.kv.lua.runtime import Runtime
from quorate.protocol.replies import ErrorReply, Reply


class Sandbox:
    """Runs Lua code. It holds only caches, so no result depends on earlier runs.

    The methods raise `RefusedError` if a source does not compile, and `LimitError` at a limit. A
    runtime error in the script is returned as its reply. Exceptions from the host propagate.

    Args:
        uses_native: whether to use the C implementations (`native/`). This affects only speed.
    """

    def __init__(self, rules: Rules, *, uses_native: bool = HAS_NATIVE) -> None:
        self.allowed_bytes = 0
        """Sources of this total length stay compiled."""
        self._rules = rules
        self._uses_native = uses_native
        self._made: Runtime | None = None

    @property
    def _runtime(self) -> Runtime:
        """The runtime, created lazily so that a cluster without scripts needs no Lua state."""
        if self._made is None:
            self._made = Runtime(self._rules, uses_native=self._uses_native)
        self._made.allowed_bytes = self.allowed_bytes
        return self._made

    def check(self, source: bytes, *, is_library: bool = False) -> int:
        """Compiles a source. Returns the steps that this takes without a cache."""
        return self._runtime.compile(source, is_library=is_library).steps

    def inspect(self, source: bytes, host: Host) -> list[Registered]:
        """Loads a library. Returns its functions, in the order of their registration."""
        host.steps += self.check(source, is_library=True)
        found: Any = self._runtime.run(b"inspect", source, None, [], [], host)
        if isinstance(found, ErrorReply):
            raise RefusedError(f"Error registering functions: {found}")
        return [
            Registered(name, description, tuple(flag.decode() for flag in flags))
            for name, description, flags in found
        ]

    def run_script(
        self,
        source: bytes,
        sha: bytes,
        keys: list[bytes],
        arguments: list[bytes],
        host: Host,
    ) -> Reply:
        return self._runtime.run(b"script", source, sha, keys, arguments, host)

    def run_function(
        self,
        source: bytes,
        name: bytes,
        keys: list[bytes],
        arguments: list[bytes],
        host: Host,
        *,
        may_keep: bool = False,
    ) -> Reply:
        """Calls a function of a library, by the name that `inspect` has returned.

        Args:
            may_keep: whether the function may be kept between calls (`kept_functions.lua`).
        """
        if may_keep:
            return self._runtime.call(source, name, keys, arguments, host)
        return self._runtime.run(b"call", source, name, keys, arguments, host)
