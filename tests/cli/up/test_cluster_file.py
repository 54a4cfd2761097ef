"""A damaged `cluster.json` is refused with its reason."""

import pytest

from quorate.cli.up.cluster_file import ClusterFile, LocalClusterError


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-8"])
def test_an_edited_file_is_read(tmp_path, encoding):
    file = ClusterFile.of_ports([7001, 7002], [8001, 8002])
    file.save(tmp_path)
    path = tmp_path / "cluster.json"
    path.write_bytes(path.read_text("utf-8").replace("\n", "\r\n").encode(encoding))
    assert ClusterFile.load(tmp_path) == file


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"{}",
        b'{"cluster_id": "c", "members": 3}',
        b'{"cluster_id": "c", "members": []}',
        b'{"cluster_id": "c", "members": [{"id": 1, "client": "here", "peer": "127.0.0.1:2"}]}',
        b'{"cluster_id": "c", "members": [{"id": 1, "client": "[::1]:99999", "peer": "[::1]:2"}]}',
        b'{"cluster_id": "c", "members": [{"id": 0, "client": "[::1]:1", "peer": "[::1]:2"}]}',
        b'{"cluster_id": "c", "members": [{"id": 2147483648, "client": "a:1", "peer": "a:2"}]}',
        b'{"cluster_id": "\xff", "members": []}',  # this one and the next caused tracebacks
        b'{"cluster_id": "c", "members": [{"id": 1, "client": "a:1", "peer": "a:2", "x": '
        + b"[" * 100_000,
    ],
)
def test_a_damaged_file_is_refused(tmp_path, content):
    (tmp_path / "cluster.json").write_bytes(content)
    with pytest.raises(LocalClusterError, match=r"cluster\.json does not describe a cluster"):
        ClusterFile.load(tmp_path)
