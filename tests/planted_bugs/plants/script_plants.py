"""Planted bugs of scripts."""

from itertools import count
from weakref import WeakKeyDictionary

from quorate.kv.data.keyspace import Keyspace
from quorate.kv.data.script_store import ScriptStore
from quorate.kv.lua.runtime import Runtime
from quorate.kv.machine import KeyValueMachine
from quorate.kv.scripting.host import ScriptHost


def _change_hosts(patches, change):
    begin = ScriptHost.__init__

    def begin_otherwise(self, call, *flags, **options):
        begin(self, call, *flags, **options)
        change(self, call)

    patches.setattr(ScriptHost, "__init__", begin_otherwise)


def script_sees_the_time_of_its_node(patches):
    dates, set_date = WeakKeyDictionary(), KeyValueMachine.set_date

    def note(self, date_ms):
        set_date(self, date_ms)
        dates[self._keyspace] = date_ms

    def use(_, call):
        call.time_ms = dates.get(call.keyspace, call.time_ms)

    patches.setattr(KeyValueMachine, "set_date", note)
    _change_hosts(patches, use)


def _use_function_of_lua(patches, function):
    load = Runtime._load

    def load_with_function(self, name, sandbox):
        if name == "interface/running":
            sandbox[b"globals"][function] = self._lua.globals()[function]
        return load(self, name, sandbox)

    patches.setattr(Runtime, "_load", load_with_function)


def order_follows_addresses(patches):
    """`tostring` tells real addresses, and scripts use them as keys."""
    _use_function_of_lua(patches, b"tostring")


def script_sees_the_memory_of_its_node(patches):
    _use_function_of_lua(patches, b"collectgarbage")


def budget_differs_between_nodes(patches):
    """By up to 4 %."""
    numbers, next_number = WeakKeyDictionary(), count()

    def take_some(host, call):
        host.steps += (
            numbers.setdefault(call.keyspace, next(next_number)) % 3 * host.max_steps // 53
        )

    _change_hosts(patches, take_some)


def script_is_not_undone(patches):
    patches.setattr(Keyspace, "undo", lambda _: None)


def snapshot_lacks_scripts(patches):
    patches.setattr(ScriptStore, "restore", lambda *_: None)
