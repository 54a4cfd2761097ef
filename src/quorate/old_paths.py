"""Keeps the import paths of earlier releases working after their modules have moved.

Applications import these paths, and pickled exceptions, settings and results refer to them.
Importing this module installs an import hook, which loads a module only when its old path is used.
"""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

_MOVED = {
    "checker.model": "testing.checker.model",
    "clerk.backoff": "client.core.backoff",
    "clerk.codes": "client.core.errors",
    "clerk.conversation": "client.core.engine.connections",
    "clerk.core": "client.core.clerk.core",
    "clerk.errors": "client.core.errors",
    "clerk.link": "client.core.engine.connections",
    "clerk.numbering": "client.core.clerk.requests",
    "clerk.operations": "client.core.clerk.operations",
    "clerk.reads": "client.core.clerk.core",
    "clerk.servers": "client.core.engine.server_choice",
    "clerk.settings": "client.core.settings",
    "clerk.writes": "client.core.clerk.writes",
    "protocol.comparison_status": "protocol.status",
    "raft.acceptance": "raft.follower.acceptance",
    "raft.incoming": "raft.follower.incoming",
    "raft.reads": "raft.leader.reads",
    "raft.remote": "raft.follower.remote",
    "raft.snapshot_transfer": "raft.leader.snapshot_transfer",
    "raft.spares": "raft.leader.spares",
    "replica.failures": "replica.state_machine",
    "replica.jobs": "replica.tasks",
    "replica.machines.simple_machine": "replica.simple_machine",
    "replica.machines.state_machine": "replica.state_machine",
    "replica.machines.versions": "replica.state_machine",
    "replica.waiting_reads": "replica.reads",
    "runtime.async_clerk": "client.clerk.asynchronous",
    "runtime.clerk": "client.clerk.blocking",
    "runtime.handles.places": "client.clerk.handles.geo",
    "runtime.handles.sorted_sets": "client.clerk.handles.sorted_sets",
    "runtime.redis_py.errors": "client.redis_py.errors",
    "server.errors": "server.config",
    "server.replicated_machine": "embedded.replicated_machine",
    "testing.checker.lines": "testing.checker.history",
    "tools.local_cluster.cluster_file": "cli.up.cluster_file",
    "wire.resp_guard": "wire.resp_limits",
    "wire.resp_large": "wire.resp_limits",
}
"""Maps old module paths to new ones, relative to `quorate`. Both import the same module object."""

_DISSOLVED: dict[str, dict[str, str]] = {
    "clerk": {},
    "clerk.stream": {
        "ProtocolError": "wire.errors.ProtocolError",
        "ReplyStream": "wire.resp_client.ReplyParser",
        "encode_requests": "wire.resp_client.encode_commands",
    },
    "replica.machines": {},
    "runtime.handles": {},
    "runtime.redis_py": {},
    "tools": {},
    "tools.local_cluster": {},
}
"""Packages and modules without a successor, and where each of their names is now."""


class _OldPathImporter:
    """A finder and loader for `sys.meta_path`."""

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        package, _dot, path = name.partition(".")
        if package != "quorate" or (path not in _MOVED and path not in _DISSOLVED):
            return None
        return ModuleSpec(name, self, is_package=path in _DISSOLVED)  # type: ignore[arg-type]  # `importlib.abc` is slow to import

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Returns the finished module, because other threads can get it before `exec_module`."""
        path = spec.name.removeprefix("quorate.")
        if path in _MOVED:
            module = import_module(f"quorate.{_MOVED[path]}")
            spec.loader_state = module.__spec__
            return module
        module = ModuleType(spec.name)
        vars(module)["__all__"] = list(_DISSOLVED[path])
        for old_name, new_path in _DISSOLVED[path].items():
            home, _, name = new_path.rpartition(".")
            setattr(module, old_name, getattr(import_module(f"quorate.{home}"), name))
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Restores a moved module's `__spec__`, which the import system has just overwritten."""
        spec = module.__spec__
        if spec is not None and spec.loader_state is not None:
            module.__spec__ = spec.loader_state


sys.meta_path.append(_OldPathImporter())
