"""Commands of the command line with addresses that lead to several clusters."""

import socket

import pytest
from tests.support.eventually import eventually
from tests.support.in_process import quorate

from quorate.admin.survey import check_one_cluster
from quorate.client.connection.access import ANONYMOUS

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_commands_refuse_servers_of_two_clusters(one_node, start_cluster, tmp_path):
    servers = ",".join(one_node.servers + start_cluster(nodes=1).servers)
    (tmp_path / "empty.jsonl").touch()
    for command in (
        ["status"],
        ["explain"],
        ["member", "list"],
        ["put", "k", "v"],
        ["shell"],
        ["snapshot"],
        ["backup", tmp_path / "backup.tar"],
        ["export", tmp_path / "out.jsonl"],
        ["import", tmp_path / "empty.jsonl"],
    ):
        ended = quorate(*command, f"--servers={servers}")
        assert b"give --servers of one cluster only" in ended.stderr, command
        assert ended.returncode == (command != ["status"]), command


def test_commands_try_a_server_last_that_has_not_told_its_cluster(one_node):
    (known,) = one_node.servers
    with socket.create_server(("127.0.0.1", 0)) as listener:
        silent = f"127.0.0.1:{listener.getsockname()[1]}"
        eventually(
            lambda: check_one_cluster([silent, known], ANONYMOUS) == (known, silent),
            "the node answers in time",
        )
