"""This code continues a stopped cluster of each release, and imports its exports.

`record_cluster.py` describes the samples. No code of an earlier release runs here.
"""

import json
import sys

import pytest
import redis
from tests.integration.compatibility import celery_sample
from tests.integration.compatibility.record_cluster import (
    CELERY_LEVEL,
    connect,
    exports_of,
    sample_path,
    three_machines,
)
from tests.integration.compatibility.released import NEXT_RELEASE, RELEASES
from tests.integration.compatibility.sample_nodes import unpack
from tests.integration.job_workers import awaiting_results
from tests.support.eventually import HANG_S, eventually

from quorate.wire.announcement import LEVELS

pytestmark = [pytest.mark.processes, pytest.mark.long]


def unpack_answers(version, directory):
    unpack(sample_path(version), directory)
    return json.loads((directory / "answers.json").read_text())


def check_reads(node, answers):
    with connect(node) as client:
        assert [[line, client(line)] for line, _ in answers["reads"]] == answers["reads"]


def start_and_check(cluster, answers, level):
    for node in cluster.all:
        node.start()
    cluster.wait_until_serving(cluster.all)
    for node in cluster.all:
        with connect(node) as client:
            assert {call: client(call) for call in answers["sessions"]} == answers["sessions"]
        check_reads(node, answers)  # so nothing was executed again
        assert node.status().level == level


def check_celery_finishes_its_work(cluster):
    with (
        celery_sample.new_app(cluster.servers) as app,
        awaiting_results(app),
        celery_sample.worker([sys.executable], "work", cluster.servers),
        redis.Redis.from_url(f"redis://{cluster.servers[0]}/1") as store,
    ):
        results = {name: app.AsyncResult(name).get(HANG_S) for name in celery_sample.RESULTS}
        assert results == celery_sample.RESULTS
        eventually(lambda: not store.exists("celery", "unacked"), "all tasks are acknowledged")


@pytest.mark.parametrize("version", RELEASES)
def test_three_nodes_start_and_get_the_latest_level(tmp_path, version):
    answers, (_, level) = unpack_answers(version, tmp_path), RELEASES[version]
    with three_machines(tmp_path, version, NEXT_RELEASE) as cluster:
        start_and_check(cluster, answers, level)
        assert cluster.member("raise-level").endswith(f" {LEVELS.highest}")
        if level >= CELERY_LEVEL:
            check_celery_finishes_its_work(cluster)
        for node in cluster.all:
            node.kill()
        start_and_check(cluster, answers, LEVELS.highest)
        compared = cluster.quorate("compare", f"--servers={cluster.servers[0]}")
        assert compared.returncode == 0, compared
        identities = {status.cluster_identity for status in cluster.statuses(cluster.all)}
        assert len(identities) == 1
        assert "" not in identities  # data from before level 7 gets its identity with the raise


@pytest.mark.parametrize(
    ("version", "name"),
    [(version, name) for version, (_, level) in RELEASES.items() for name in exports_of(level)],
)
def test_export_is_imported(tmp_path, machines, version, name):
    answers = unpack_answers(version, tmp_path / "stored")
    (node,) = machines.found(1)
    ended = machines.quorate("import", tmp_path / "stored" / name, f"--servers={node.client}")
    assert ended.returncode == 0, ended.stderr
    check_reads(node, answers)
