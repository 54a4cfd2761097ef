"""The commands of the manual, typed into containers as an operator does."""

import re
import shlex
import shutil

import click
import pytest
from tests.deploy import deployments
from tests.support.eventually import HANG_S, eventually

from quorate.cli.main import cli

pytestmark = pytest.mark.machines

COMPOSE_PAGE = "operate/deploy/containers.md"
KUBERNETES_PAGE = "operate/deploy/kubernetes.md"
TYPED = re.compile(
    r"(?:docker compose|kubectl) (?P<verb>exec|run) .*?(?P<container>quorate-1|certificates) "
    r"(?:-- )?(?P<command>.*?)(?: < (?P<input>\S+))?(?: > (?P<output>\S+))?"
)
WHILE_SERVING = """
    status; explain; compare; date; snapshot; upgrade --check --wait 100; member list
    put clé ü; append clé ü; get clé; incr n; ttl n; scan; delete n; shell
    backup backup.tar; verify backup.tar; export data.jsonl.gz; export --from backup.tar
    import data.jsonl.gz --replace; member transfer 3
    lock nightly -- true; feed create jobs:; feed list; feed delete jobs:
    bench --seconds 0.1; bench --disk /var/lib/quorate --seconds 0.1
"""
WHILE_STOPPED = """
    verify /var/lib/quorate; export --from /var/lib/quorate
    recover --data-dir /var/lib/quorate --id 1
    recover --force-new-cluster --data-dir /var/lib/quorate --id 1 --cluster-id my-cluster-2 \
        --client quorate-1:7001 --peer quorate-1:8001
"""
IN_OTHER_TESTS = {"serve", "restore", "cert"}
NEVER_END = {"proxy", "watch"}
NEED_A_FINDING = {"acknowledge", "adopt"}
NOT_FOR_OPERATORS = {"up", "demo", "torture", "lab", "swarm", "check"}


def commands_in(text):
    return [shlex.split(line) for line in re.split("[;\n]", text) if line.strip()]


def type_in(line, containers, files):
    """Runs a line of the manual. `files` are those on the operator's machine."""
    typed = TYPED.fullmatch(line)
    command = shlex.split(typed["command"])
    if typed["verb"] == "run":
        command = deployments.image_command(command)
    data = files[typed["input"]] if typed["input"] else b""
    files[typed["output"]] = containers[typed["container"]].pipe(command, data)


def stop(nodes):
    for node in nodes:
        node.terminate()
    assert [node.wait(HANG_S) for node in nodes] == [0] * len(nodes)


def back_up_and_restore(machines, containers, lines):
    """Types the lines: that of `restore` after the loss of all data, the others before it."""
    nodes, files = [machine.start() for machine in machines], {}
    machines[0].quorate("put", "greeting", "grüezi")
    (restore,) = (line for line in lines if " restore " in line)
    for line in lines:
        if line != restore:
            type_in(line, containers, files)
    assert b"greeting" in files["data.jsonl"]
    stop(nodes)
    for machine in machines:
        shutil.rmtree(machine.data_dir)
        (machine.data_dir / "lost+found").mkdir(parents=True)
    type_in(restore, containers, files)


def test_compose_gets_its_data_back_through_pipes(new_network):
    hosts = new_network(3).hosts
    machines = deployments.compose(hosts)
    maker = deployments.compose_container(hosts[0], deployments.compose_services()["certificates"])
    beginnings = ("docker compose exec -T", "docker compose run")
    lines = deployments.printed_commands(COMPOSE_PAGE, beginnings)
    back_up_and_restore(machines, {"quorate-1": machines[0], "certificates": maker}, lines)

    machines = deployments.compose(hosts, "my-cluster-2")
    for machine in machines:
        machine.start()
    for host in hosts[1:]:
        eventually(lambda h=host: f"node {h.number} is a voter" in h.log, "the node joins")
    assert machines[2].quorate("get", "greeting").strip() == "grüezi"


@pytest.mark.soak
def test_kubernetes_restores_through_pipes(new_network):
    pods, publish_names = deployments.kubernetes(new_network(3).hosts)
    publish_names()
    lines = deployments.printed_commands(KUBERNETES_PAGE, "kubectl exec")
    lines = [line for line in lines if "redis-password" not in line]  # a migration needs a Redis
    back_up_and_restore(pods, {"quorate-1": pods[0]}, lines)
    assert b"greeting" in pods[0].pipe(["quorate", "export", "--from", "/var/lib/quorate"])


@pytest.mark.soak
def test_every_command_for_operators(new_network):
    serving, stopped = commands_in(WHILE_SERVING), commands_in(WHILE_STOPPED)
    tried = {name for name, *_ in (*serving, *stopped)}
    left_out = IN_OTHER_TESTS | NEVER_END | NEED_A_FINDING | NOT_FOR_OPERATORS
    assert set(cli.list_commands(click.Context(cli))) == tried | left_out
    machines = deployments.compose(new_network(3).hosts)
    nodes = [machine.start() for machine in machines]
    first = machines[0]
    first.quorate("put", "k", "v")
    assert first.run("touch", "/etc/quorate/file").returncode != 0
    for command in serving:
        first.pipe(["quorate", *command])
    stop(nodes)
    for command in stopped:
        first.pipe(["quorate", *command])


def test_trial_serves_only_when_allowed_to_be_insecure(new_network):
    (host,) = new_network(1).hosts
    container = deployments.trial(host)
    refused = container.run(*(word for word in container.command if word != "--insecure"))
    assert refused.returncode == 2
    assert "--insecure" in refused.stderr
    node = container.start()
    published = f"--servers={host.address}:7001"
    assert host.quorate("put", "k", "v", published, "--timeout=100").returncode == 0
    assert container.run(*container.probes[0]).returncode == 0
    stop([node])
