"""The backups and archives that earlier releases have written are restored, whole."""

import json
import tarfile
from pathlib import Path

import pytest

from quorate.cli.backups.sources import open_source, replay_source
from quorate.restore.points_in_time import PointInTime, verify_archive


@pytest.fixture(params=["format-1"])
def stored(request, tmp_path):
    with tarfile.open(Path(__file__).with_name(f"{request.param}.tar.gz")) as files:
        files.extractall(tmp_path)
    return tmp_path


def digests_of(stored):
    return json.loads((stored / "digests.json").read_text())


def test_backup_has_what_its_node_had(stored):
    with open_source(str(stored / "backup.tar")) as backup:
        assert replay_source(backup, None).machine.digest().hex() == digests_of(stored)["backup"]


@pytest.mark.long
def test_each_moment_of_the_archive_has_what_its_node_had(stored):
    levels = set()
    with open_source(str(stored / "archive")) as reader:
        for index, digest in digests_of(stored)["archive"].items():
            replay = replay_source(reader, PointInTime(index=int(index)))
            assert replay.machine.digest().hex() == digest
            assert replay_source(reader, PointInTime(date_ms=replay.date_ms)).index >= int(index)
            levels.add(replay.state.level)
        findings = verify_archive(reader)
    assert len(levels) == 2
    assert reader.archive.snapshots()
    assert (len(findings.spans), findings.gaps, reader.damage) == (1, [], [])
