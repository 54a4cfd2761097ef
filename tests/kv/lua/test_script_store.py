"""The undo of kept scripts and libraries."""

from random import Random

import pytest

from quorate.kv.data.script_records import Function, Library, SavedScript
from quorate.kv.data.script_store import MAX_SCRIPTS_BYTES, ScriptStore

pytestmark = pytest.mark.both_builds

SOURCES = [bytes(MAX_SCRIPTS_BYTES // 5), b"return 1"]


def change(store, random):
    name = b"%d" % random.randrange(12)
    match random.choices(["use", "add", "flush", "libraries"], [10, 20, 1, 2])[0]:
        case "use":
            store.use(name)
        case "add":
            flags = (name.decode(),)
            store.add(name, SavedScript(random.choice(SOURCES), flags, random.random() < 0.3))
        case "flush":
            store.flush_scripts()
        case _:
            store.set_libraries([Library(name, b"", (Function(name, None, ()),))])


@pytest.mark.parametrize("seed", range(5))
def test_undone_changes_leave_no_trace(seed):
    store, twin, random = ScriptStore(), ScriptStore(), Random(seed)
    for _ in range(50):
        is_undone = random.random() < 0.5
        store.begin_recording()
        for number in random.sample(range(10**6), random.randrange(12)):
            change(store, Random(number))
            if not is_undone:
                change(twin, Random(number))
        if is_undone:
            store.undo()
        store.end_recording()
        assert (store.saved(), store.functions) == (twin.saved(), twin.functions)


def test_caches_shrink_with_maxmemory():
    store = ScriptStore()
    for name in (b"a", b"b", b"c", b"d"):
        store.add(name, SavedScript(bytes(1_000_000), None, is_loaded=False))
    for max_memory, kept in ((0, 4), (40_000_000, 4), (1, 3)):
        store.fit(max_memory)
        assert store.figures().scripts == kept
    assert store.use(b"a") is None
