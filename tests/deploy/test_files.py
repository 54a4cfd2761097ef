"""The files in `deploy/`, judged by the schemas and checkers of the programs that read them."""

import os
import re
import shutil
import subprocess
import sys
import tomllib

import kubernetes_validate
import pytest
import yaml
from tests.deploy.deployments import (
    DEPLOY,
    DOCS,
    compose_services,
    image_instruction,
    manifest,
    sidecar,
    unit_settings,
)

from quorate.cli.proxy import DEFAULT_ADDRESS
from quorate.node.settings import NodeSettings


def resources():
    for name in manifest("kustomization.yaml")["resources"]:
        yield from yaml.safe_load_all((DEPLOY / "kubernetes" / name).read_text())


@pytest.mark.long
def test_manifests_fit_the_schema():
    for resource in (*resources(), manifest("proxy-sidecar.yaml")):
        kubernetes_validate.validate(resource, "1.34", strict=True)


def test_selectors_find_the_pods():
    spec = manifest("statefulset.yaml")["spec"]
    labels = spec["template"]["metadata"]["labels"]
    for resource in resources():
        if resource["kind"] != "Namespace":
            selector = resource["spec"]["selector"]
            assert selector.get("matchLabels", selector) == labels


@pytest.mark.long
def test_pods_find_each_other_before_they_are_ready():
    spec = manifest("statefulset.yaml")["spec"]
    (service,) = (each for each in resources() if each["metadata"]["name"] == spec["serviceName"])
    assert service["spec"]["clusterIP"] == "None"
    assert service["spec"]["publishNotReadyAddresses"]
    assert spec["podManagementPolicy"] == "Parallel"


def test_kubernetes_restarts_no_pod_by_itself():
    # With `Parallel`, a rolling update deleted the highest pod while another was down.
    assert manifest("statefulset.yaml")["spec"]["updateStrategy"]["type"] == "OnDelete"


def test_a_pod_has_time_to_leave_the_service_and_to_stop():
    pod = manifest("statefulset.yaml")["spec"]["template"]["spec"]
    pause_s = pod["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"]
    assert 0 < pause_s < pod["terminationGracePeriodSeconds"] - NodeSettings().stop_timeout_s


def test_pods_run_as_the_user_of_the_image():
    context = manifest("statefulset.yaml")["spec"]["template"]["spec"]["securityContext"]
    assert image_instruction("USER") == f"{context['runAsUser']}:{context['fsGroup']}"


def test_temporary_files_go_to_a_disk():
    # Without a writable /tmp, `quorate export` said only "No such file or directory".
    assert "/tmp" in image_instruction("VOLUME").split()
    for name, service in compose_services().items():
        assert name == "certificates" or "/tmp" in service["volumes"]
    pod = manifest("statefulset.yaml")["spec"]["template"]["spec"]
    assert {"name": "tmp", "mountPath": "/tmp"} in pod["containers"][0]["volumeMounts"]
    assert {"name": "tmp", "emptyDir": {}} in pod["volumes"]


def test_compose_neither_rebuilds_nor_pulls_an_existing_image():
    # `pull_policy: build` rebuilt the image at every `up`. Its new id made Compose recreate all
    # three nodes at once.
    sidecars = yaml.safe_load((DEPLOY / "compose.proxy.yaml").read_text())["services"]
    services = (compose_services() | sidecars).values()
    assert {each["pull_policy"] for each in services if each["image"] == "quorate"} == {"never"}
    assert [each["image"] for each in services if "build" in each] == ["quorate"]


def test_compose_upgrade_recreates_each_service_alone():
    # Some versions of Compose recreate all dependents of a recreated service. If the upgrade left
    # `certificates` on the old image, the next `up` would therefore recreate all nodes.
    page = (DOCS / "operate/upgrade.md").read_text()
    commands = re.findall(r"^ *docker compose up (.*?)(?: \|\| break)?$", page, re.MULTILINE)
    assert all("--no-deps" in command for command in commands)
    recreated = {
        command.split()[-1].replace("$node", node) for command in commands for node in "123"
    }
    assert recreated == compose_services().keys()


def test_image_has_every_extra_for_users():
    project = tomllib.loads((DEPLOY.parent / "pyproject.toml").read_text())["project"]
    extras = sorted(project["optional-dependencies"].keys() - {"dev", "test"})
    assert f"'.[{','.join(extras)}]'" in (DEPLOY / "Dockerfile").read_text()


def test_maintenance_leaves_no_probe_that_restarts_the_pod():
    (container,), (patch,) = (
        manifest(name)["spec"]["template"]["spec"]["containers"]
        for name in ("statefulset.yaml", "maintenance.yaml")
    )
    kept = {name for name, value in (container | patch).items() if value is not None}
    assert patch["name"] == container["name"]
    assert {name for name in kept if name.endswith("Probe") or name == "args"} == {"readinessProbe"}


def test_image_has_the_present_version():
    (image,) = manifest("kustomization.yaml")["images"]
    project = tomllib.loads((DEPLOY.parent / "pyproject.toml").read_text())["project"]
    assert image["newTag"] == project["version"]
    assert sidecar()["image"] == f"{image['newName']}:{image['newTag']}"


def test_sidecar_outlives_its_program_and_an_outage():
    probes = [probe for name, probe in sidecar().items() if name.endswith("Probe")]
    assert sidecar()["restartPolicy"] == "Always"
    assert {probe["httpGet"]["path"] for probe in probes} == {"/livez"}


def test_journal_outlives_its_proxy():
    assert unit_settings("quorate-proxy.service")["RuntimeDirectoryPreserve"] == "yes"
    pod = manifest("proxy-sidecar.yaml")["spec"]["template"]["spec"]
    kept = [volume["name"] for volume in pod["volumes"] if "emptyDir" in volume]
    assert any({"name": name, "mountPath": "/tmp"} in sidecar()["volumeMounts"] for name in kept)


def test_proxy_restarts_behind_its_socket_but_does_not_require_it():
    # While a proxy holds the port itself, the socket cannot start.
    service = unit_settings("quorate-proxy.service")
    assert "quorate-proxy.socket" in set(service["Wants"].split()) & set(service["After"].split())
    assert service["RestartKillSignal"] == "SIGINT"
    assert not service.keys() & {"Requires", "KillSignal"}
    assert unit_settings("quorate-proxy.socket")["ListenStream"] == DEFAULT_ADDRESS


def test_unit_suits_an_archive_on_a_share():
    settings = unit_settings("quorate@.service")
    assert "remote-fs.target" in settings["After"].split()
    assert 0o666 & ~int(settings["UMask"], 8) == 0o640  # the group reads the archive


@pytest.mark.parametrize("name", ["quorate@.service", "quorate-proxy.service"])
def test_unit_is_ready_when_it_says_so_however_late(name):
    settings = unit_settings(name)
    assert (settings["Type"], settings["TimeoutStartSec"]) == ("notify", "infinity")


def test_a_node_waits_for_the_clock_only_for_a_while():
    node, clock = unit_settings("quorate@.service"), unit_settings("quorate-time-sync.target")
    assert "quorate-time-sync.target" in set(node["Wants"].split()) & set(node["After"].split())
    assert "time-sync.target" not in node["After"].split()
    assert (clock["After"], clock["JobTimeoutSec"]) == ("time-sync.target", "30")


def test_old_backups_are_deleted_but_no_other_files(tmp_path):
    names = {"c-1-index-1.tar": 15, "c-2-index-2.tar": 13.9, "before-the-level.tar": 15}
    for name, days in names.items():
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (tmp_path.stat().st_mtime - days * 86_400,) * 2)
    command = unit_settings("quorate-backup.service")["ExecStart"]  # the last of them
    subprocess.run(command.replace("/var/lib/quorate-backups", str(tmp_path)).split(), check=True)
    assert {path.name for path in tmp_path.iterdir()} == names.keys() - {"c-1-index-1.tar"}


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="there is no systemd-analyze")
@pytest.mark.parametrize(
    "name", ["quorate@.service", "quorate-proxy.service", "quorate-backup.service"]
)
def test_unit_is_valid_and_hardened(tmp_path, name):
    unit = tmp_path / name.replace("@", "@1")
    text = (DEPLOY / "systemd" / name).read_text()
    unit.write_text(text.replace("/usr/local/bin/quorate", sys.executable))  # it has to exist
    for check in (["verify"], ["security", "--offline=true", "--threshold=15"]):
        done = subprocess.run(
            ["systemd-analyze", *check, unit], capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert unit.name not in done.stderr
