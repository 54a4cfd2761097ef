import pytest

from quorate.tools.local_cluster.cluster_file import ClusterFile


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-8"])
def test_an_edited_file_is_read(tmp_path, encoding):
    file = ClusterFile.of_ports([7001, 7002], [8001, 8002])
    file.save(tmp_path)
    path = tmp_path / "cluster.json"
    path.write_bytes(path.read_text("utf-8").replace("\n", "\r\n").encode(encoding))
    assert ClusterFile.load(tmp_path) == file
