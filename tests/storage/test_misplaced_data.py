"""A data directory with foreign or wrongly copied files gets no advice that loses its data."""

import gzip

import pytest
from tests.restore.stopped_nodes import log_of, store_log

from quorate.runtime.files.data_directory import MisplacedDataError, naming_misplaced_data
from quorate.runtime.files.disk import DirectoryDisk
from quorate.storage.errors import NoDataError
from quorate.storage.store import Store

LOG, IDENTITY = "0000000001.wal", "identity.json"


@pytest.fixture
def data(tmp_path):
    with DirectoryDisk(tmp_path / "volume/data", create=True) as disk:
        store_log(disk, log_of())
    return tmp_path / "volume/data"


def start(path):
    """Returns the warnings."""
    warnings = []
    with naming_misplaced_data(path, warnings.append), DirectoryDisk(path) as disk:
        Store.open(disk, segment_size=4096).close()
    return warnings


def refusal(path):
    with pytest.raises(MisplacedDataError) as raised:
        start(path)
    return str(raised.value)


def test_litter_and_spare_copies_do_no_harm(data):
    (data / "lost+found").mkdir()
    for name in (".DS_Store", f"._{LOG}", f"{LOG}.gz", f"{IDENTITY}.gz", f"{LOG}.bak"):
        (data / name).write_bytes(gzip.compress(b"?"))
    assert start(data) == []


@pytest.mark.parametrize(
    "name", ["0000000000.wal", "0000000007.wal", "users", "0000000000000009-00000001.snapshot"]
)
def test_node_starts_without_a_compressed_file_that_it_can_miss(data, name):
    (data / f"{name}.gz").write_bytes(gzip.compress(b"?"))
    (warning,) = start(data)
    assert f"{name}.gz is compressed with gzip" in warning


@pytest.mark.parametrize("name", [LOG, IDENTITY])
@pytest.mark.parametrize("ending", ["", ".gz"])
def test_compressed_file_is_named(data, name, ending):
    packed = gzip.compress((data / name).read_bytes())
    (data / name).unlink()
    (data / (name + ending)).write_bytes(packed)
    assert f"{name}{ending} is compressed with gzip: unpack it" in refusal(data)
    assert "join" not in refusal(data)


@pytest.mark.parametrize(
    "name", ["{}.wal.gz", "{}.wal.1", "{}.wal-20261226.gz", "{}.7z", "{} (1).wal", ".{}.wal.Xq3f"]
)
def test_renamed_end_of_the_log_stops_the_node(data, name):
    """The rest is a valid log, and the node would have started without its latest writes."""
    (data / name.format("0000000002")).write_bytes(gzip.compress(b"?"))
    assert "the node needs 0000000002.wal" in refusal(data)


def test_renamed_only_segment_is_named(data):
    (data / LOG).rename(data / "0000000005.wal.1")
    assert "the node needs 0000000005.wal" in refusal(data)


def test_emptied_end_of_the_log_stops_the_node(data):
    """As logrotate leaves it, or a copy to a full disk."""
    (data / "0000000002.wal").touch()
    assert "0000000002.wal is empty" in refusal(data)


def test_compressed_mark_of_quarantine_stops_the_node(data):
    (data / "quarantine.json.gz").write_bytes(gzip.compress(b"?"))
    assert "the node needs quarantine.json" in refusal(data)


def test_wrong_level_names_the_right_one(data):
    assert refusal(data.parent).endswith(f"further down: give {data}")
    assert refusal(data / "missing").endswith(f"{data}, is a node's data directory: give that")
    warnings = []
    with naming_misplaced_data(data.parent, warnings.append, may_create=True):
        assert [line.endswith(f"give {data}") for line in warnings] == [True]


def test_incomplete_copy_is_named_first(data):
    (data / IDENTITY).write_bytes(b"")
    assert f"{IDENTITY} is damaged at byte 0: it is empty." in refusal(data)
    (data / IDENTITY).unlink()
    assert refusal(data).startswith(f"{data} has a node's {LOG}, but no {IDENTITY}")


def test_new_volume_is_empty(tmp_path):
    (tmp_path / "lost+found").mkdir()
    with pytest.raises(NoDataError):
        start(tmp_path)
