"""What `ObjectStore` promises, checked for the folder, for S3, and for the store of other tests."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.archive.memory_store import MemoryStore
from tests.archive.stores.s3_server import bucket, minio

from quorate.archive.object_store import ArchiveError
from quorate.runtime.stores.location import open_store
from quorate.runtime.stores.s3 import PART_BYTES
from quorate.storage.readables import ReadableBytes

pytestmark = pytest.mark.lowest_versions

__all__ = ["bucket", "minio"]

# "-" and "." sort before "/", and "0" after it.
NAMES = ["a-b/x", "a/b-c", "a/b.d/x", "a/b/1", "a/b/2/x", "a/b/3", "a/b0", "a/c/x", "ab/x", "top"]


@pytest.fixture(params=["memory", "folder", pytest.param("s3", marks=pytest.mark.processes)])
def store(request, tmp_path):
    if request.param == "s3":
        return open_store(request.getfixturevalue("bucket").location)
    return MemoryStore() if request.param == "memory" else open_store(f"{tmp_path}/new/archive")


def put(store, name, data=b"data"):
    store.put(name, ReadableBytes(data))


def names(store, folder="", after=""):
    return [each.name for each in store.objects(folder, after=after)]


@pytest.mark.long
def test_new_store_is_empty(store):
    assert (store.directories(), names(store), names(store, "a/b/")) == ([], [], [])
    assert store.read("a/b") is None
    store.remove(["a/b"])
    store.remove([])
    with pytest.raises(ArchiveError, match="/a/b: "), store.open("a/b"):
        pass


@pytest.mark.long
def test_location_has_the_name(store):
    assert store.location("a/b") == f"{store.location('')}/a/b"


@pytest.mark.long
def test_put_replaces(store):
    for data in (b"first", bytes(range(256)), b"", b"x"):
        put(store, "a/b", data)
        assert store.read("a/b") == data
        assert list(store.objects("a/")) == [("a/b", len(data))]
        with store.open("a/b") as opened:
            assert (opened.size, opened.read_at(0, 1000)) == (len(data), data)
            assert opened.read_at(len(data), 1) == opened.read_at(0, 0) == b""
    assert store.read("a") is None


@pytest.mark.long
def test_names_may_have_any_printable_character(store):
    name = "a b+c%20/" + "".join(map(chr, range(32, 127))).replace("/", "")
    put(store, name)
    assert store.read(name) == b"data"
    assert store.directories() == ["a b+c%20"]
    assert names(store, "a b+c%20/", after=name[:-1]) == [name]
    store.remove([name])
    assert names(store) == []


@pytest.mark.long
def test_objects_come_in_the_order_of_whole_names(store):
    for name in reversed(NAMES):
        put(store, name)
    assert store.directories() == ["a", "a-b", "ab"]
    for folder in ("", "a/", "a/b/"):
        for after in ("", "0", "a", "a/", "a/b", "a/b/", "a/b/2", "a/b/2/", "z", *NAMES):
            expected = [name for name in NAMES if name.startswith(folder) and name > after]
            assert names(store, folder, after) == expected, (folder, after)


@pytest.mark.long
def test_remove_leaves_the_others(store):
    for name in ("a/b/1", "a/b/2", "c/d/1"):
        put(store, name)
    store.remove(["a/b/1", "c/d/1", "gone/already"])
    assert (store.directories(), names(store)) == (["a"], ["a/b/2"])


@pytest.mark.long
def test_large_object_is_read_in_any_order(store):
    data = random.Random(1).randbytes(PART_BYTES + 1_000_003)
    put(store, "a/large", data)
    with store.open("a/large") as opened:
        steps = [opened.read_at(offset, 4099) for offset in range(0, opened.size, 4099)]
        assert b"".join(steps) == data
        for offset, length in ((len(data) - 5, 9), (7, len(data)), (len(data) + 9, 9)):
            assert opened.read_at(offset, length) == data[offset : offset + length]


@pytest.mark.long
def test_versions_are_never_mixed(store):
    put(store, "a/b", b"1" * 1_000_000)
    with store.open("a/b") as opened:
        assert opened.read_at(0, 1) == b"1"
        put(store, "a/b", b"2" * 1_000_000)
        try:
            last = opened.read_at(999_999, 1)
        except ArchiveError as error:
            last = str(error).partition(": ")[2]
    assert last in (b"1", "it was replaced while it was read. Try again")


class FailingSource:
    def __init__(self, size, error):
        self.size = size
        self._error = error

    def read_at(self, offset, length):
        if offset + length < self.size:
            return bytes(length)
        if self._error is None:
            return b""
        raise self._error


@pytest.mark.long
@pytest.mark.parametrize("size", [10, PART_BYTES + 1])
def test_put_that_fails_changes_nothing(store, size):
    put(store, "a/b", b"old")
    with pytest.raises(OSError, match="of the source"):
        store.put("a/b", FailingSource(size, OSError("of the source")))
    with pytest.raises(ArchiveError, match="its source ended after"):
        store.put("a/c", FailingSource(size, None))
    assert list(store.objects("")) == [("a/b", 3)]


@pytest.mark.long
def test_threads_see_whole_objects(store):
    versions = [bytes([number]) * 20_000 for number in range(4)]

    def work(data):
        for _ in range(5):
            put(store, "a/b/c", data)
            assert store.read("a/b/c") in versions

    with ThreadPoolExecutor(len(versions)) as threads:
        list(threads.map(work, versions))
    assert names(store) == ["a/b/c"]


def test_memory_store_fails_on_request():
    store = MemoryStore()
    store.is_failing = True
    for call in (store.directories, lambda: names(store), lambda: put(store, "a")):
        with pytest.raises(ArchiveError):
            call()
    store.is_failing, store.loses_answers = False, True
    with pytest.raises(ArchiveError):
        put(store, "b")
    assert names(store) == ["b"]
