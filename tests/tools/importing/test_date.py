"""An import into a cluster with a wrong date lost all keys with deadlines, and had status 0."""

import pytest
from tests.cli.in_process import quorate
from tests.support.cluster import QUICK_ELECTION, Cluster
from tests.support.running import error_of
from tests.tools.importing.sources import Client, Import, shifted_clock

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_cluster_whose_date_is_ahead(source, tmp_path):
    source.must("SET", "session", 1, "EX", 3600)
    dump = source.save()
    with Cluster(tmp_path / "cluster", nodes=1, serve_options=QUICK_ELECTION) as cluster:
        servers = ("--servers", cluster.servers[0])
        with pytest.MonkeyPatch.context() as patch:
            for name, value in shifted_clock("+1d").items():
                patch.setenv(name, value)
            cluster.start()
        assert b"ahead of this machine's clock" in quorate("import", dump, *servers).stderr

        cluster.kill(1)
        cluster.local.start_node(1)
        cluster.wait_until_serving()
        error = error_of(quorate("import", dump, *servers))
        assert "ahead of the clocks of its nodes" in error
        assert error.endswith("Nothing was written")
        with Import(source.url, cluster.servers, "--switch") as running:
            assert "quorate date" in running.error()

        assert quorate("date", "--correct", *servers).returncode == 0
        assert quorate("import", dump, *servers).stderr == b""
        with Client(cluster.address(1)) as target:
            assert target.must("TTL", "session") > 3000
