"""Real nodes with wrong clocks: the findings, the correction, and the archive of that time.

libfaketime gives each node a wall clock that a file controls while the node runs.
"""

import subprocess
import sys

import pytest
from tests.integration.findings.observer import Observer
from tests.support.cluster import ProcessCluster
from tests.support.eventually import eventually
from tests.support.faketime import faketime_library

from quorate.runtime.clock import wall_clock_ms

pytestmark = [pytest.mark.processes, pytest.mark.long]


class ClusterWithClocks(ProcessCluster):
    def __init__(self, directory):
        self._library = faketime_library()
        super().__init__(directory / "nodes", serve_options=("--archive", f"{directory}/archive"))
        self._clocks = directory
        self.set_clocks("+0", 1, 2, 3)

    def set_clocks(self, offset, *nodes):
        for node in nodes:
            (self._clocks / "new").write_text(offset)
            (self._clocks / "new").rename(self._clocks / f"clock-{node}")

    def boot(self):
        for node in (1, 2, 3):
            with pytest.MonkeyPatch.context() as patch:
                patch.setenv("LD_PRELOAD", self._library)
                patch.setenv("FAKETIME_DONT_FAKE_MONOTONIC", "1")
                patch.setenv("FAKETIME_CACHE_DURATION", "1")
                patch.setenv("FAKETIME_TIMESTAMP_FILE", f"{self._clocks}/clock-{node}")
                self.local.start_node(node)
        self.wait_until_serving()


def export_at(archive, seconds):
    command = [sys.executable, "-m", "quorate", "export", f"--from={archive}", f"--at=@{seconds}"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_boot_with_wrong_clocks(tmp_path):
    with ClusterWithClocks(tmp_path) as cluster:
        cluster.start()
        cluster.kill(1, 2, 3)
        cluster.set_clocks("+365d", 1, 2, 3)
        cluster.boot()
        observer = Observer.of(cluster, cluster.followers()[0])
        with cluster.redis(1) as client:
            client.set("session", "x", ex=3600)
            while_wrong_s = wall_clock_ms() / 1000
            cluster.set_clocks("+0", 1, 2, 3)
            assert "365.0 d ahead of" in observer.sees("date-differs")
            assert "use --correct" in observer.run("date").stderr
            warnings = observer.run("export").stderr
            assert "ahead of the clocks of its nodes" in warnings
            assert "ahead of this machine's clock" in warnings
            printed = observer.run("date", "--correct").stdout
            assert "\n--correct moves the Unix time and all expiry times 365.0 d back" in printed
            assert "corrected: " in printed
            observer.sees_end("date-differs")
            assert "nothing to correct" in observer.run("date", "--correct").stdout
            assert 0 < client.expiretime("session") - while_wrong_s < 3605
            assert client.set("dated", "x", exat=wall_clock_ms() // 1000 + 3600)
            corrected_s = wall_clock_ms() / 1000 + 0.5

            wrong = cluster.followers()[0]
            cluster.set_clocks("-1h", wrong)
            assert f"node {wrong}: its clock is 60 min behind" in Observer.of(cluster, wrong).sees(
                "clock-differs"
            )
            cluster.set_clocks("+0", wrong)
            Observer.of(cluster, wrong).sees_end("clock-differs")
            client.delete("dated")

            cluster.set_clocks("+2h", 1, 2, 3)  # as after a suspension
            assert "--advance" in observer.sees("date-differs")
            assert "corrected: " in observer.run("date", "--advance").stdout
            observer.sees_end("date-differs")
            assert client.get("session") is None
        eventually(lambda: "dated" in export_at(tmp_path / "archive", corrected_s).stdout, "export")
        assert "the time jumped" in export_at(tmp_path / "archive", while_wrong_s).stderr
