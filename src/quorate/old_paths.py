"""Keeps the import paths of earlier releases working after their modules have moved.

Programs import these paths, and pickled exceptions and settings name them. Importing this module
installs the finder; a module is loaded only when its old path is imported.
"""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

_MOVED = {
    "quorate.clerk.core": "quorate.client.core.clerk.core",
    "quorate.clerk.errors": "quorate.client.core.errors",
    "quorate.clerk.settings": "quorate.client.core.settings",
    "quorate.runtime.async_clerk": "quorate.client.clerk.asynchronous",
    "quorate.runtime.clerk": "quorate.client.clerk.blocking",
    "quorate.runtime.redis_py.errors": "quorate.client.redis_py.errors",
}
"""Both paths give the same module."""

_DISSOLVED: dict[str, dict[str, str]] = {
    "quorate.clerk": {},
    "quorate.clerk.stream": {
        "ProtocolError": "quorate.wire.errors.ProtocolError",
        "ReplyStream": "quorate.wire.resp_client.ReplyParser",
        "encode_requests": "quorate.wire.resp_client.encode_commands",
    },
    "quorate.runtime.redis_py": {},
}
"""Packages and modules without a successor, and where each of their names is now."""


class _OldPathImporter:
    """A finder and loader for `sys.meta_path`."""

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        if name not in _MOVED and name not in _DISSOLVED:
            return None
        return ModuleSpec(name, self, is_package=True)  # type: ignore[arg-type]  # `importlib.abc` is slow to import

    def create_module(self, _: ModuleSpec) -> None:
        """Lets Python create an empty module."""

    def exec_module(self, module: ModuleType) -> None:
        if module.__name__ in _MOVED:  # an import returns what is in `sys.modules` afterwards
            sys.modules[module.__name__] = import_module(_MOVED[module.__name__])
            return
        names = _DISSOLVED[module.__name__]
        vars(module)["__all__"] = list(names)
        for old_name, path in names.items():
            home, _, name = path.rpartition(".")
            setattr(module, old_name, getattr(import_module(home), name))


sys.meta_path.append(_OldPathImporter())
