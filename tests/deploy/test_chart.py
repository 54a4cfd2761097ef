"""What Helm renders without an API server, and real nodes that run it."""

import json
import re
import shutil
import subprocess
from importlib.metadata import version

import kubernetes_validate
import pytest
import yaml
from scripts.manifests import CHART, HELM, monitoring_copies, plain_manifests, restart_pods
from tests.deploy.deployments import DEPLOY, DOCS, manifest, pods_of
from tests.support.eventually import HANG_S, eventually

pytestmark = [pytest.mark.long, pytest.mark.skipif(not HELM, reason="there is no helm")]


def helm(*arguments, values, chart=CHART):
    command = [HELM, *arguments, chart, "--namespace=shop", "--kube-version=1.34.0", "--values=-"]
    return subprocess.run(
        command, input=json.dumps(values), capture_output=True, text=True, check=False
    )


def render(values, chart=CHART):
    """Returns the resources of the release `jobs`, by kind and the rest of their name."""
    done = helm("template", "jobs", values=values, chart=chart)
    assert done.returncode == 0, done.stderr
    return {
        each["kind"] + each["metadata"]["name"].removeprefix("quorate-jobs"): each
        for each in yaml.safe_load_all(done.stdout)
    }


def container_of(values):
    return render(values)["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]


def example():
    page = (DOCS / "operate/deploy/kubernetes.md").read_text()
    return yaml.safe_load(re.search(r"```yaml\n([^`]*)", page)[1])


def test_lint_passes():
    for values in ({}, example()):
        done = helm("lint", "--strict", values=values)
        assert done.returncode == 0, done.stdout


def test_chart_has_the_present_version():
    chart = manifest("chart/Chart.yaml")
    assert chart["appVersion"] == chart["version"].replace("-", ".") == version("quorate")


def test_plain_manifests_are_up_to_date():
    for path, text in (monitoring_copies() | restart_pods() | plain_manifests()).items():
        assert path.read_text() == text, "this file is generated: run `make manifests`"


def test_immutable_fields_are_those_of_released_manifests():
    spec = manifest("statefulset.yaml")["spec"]
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}
    assert spec["selector"] == {"matchLabels": {"app.kubernetes.io/name": "quorate"}}
    assert (spec["serviceName"], spec["podManagementPolicy"]) == ("nodes", "Parallel")
    implied = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
    assert spec["volumeClaimTemplates"] == [implied | {"metadata": {"name": "data"}, "spec": claim}]


def test_all_features_together():
    for_pods = yaml.safe_load("""
        image: {pullSecrets: [registry]}
        spread: {machines: preferred, zones: required}
        storage: {className: fast}
        rollout: {enabled: true, podLabels: {mesh: none}, podAnnotations: {mesh: none}}
        ipFamilyPolicy: PreferDualStack
        podLabels: {team: shop}
        podAnnotations: {team: shop}
        tolerations: [{operator: Exists}]
        serviceAccountName: archiver
        extraEnv: [{name: AWS_REGION, value: eu-west-1}]
        extraVolumes: [{name: public, secret: {secretName: public}}]
        extraVolumeMounts: [{name: public, mountPath: /etc/public}]
    """)
    resources = render(example() | for_pods)
    assert {each["metadata"]["namespace"] for each in resources.values()} == {"shop"}
    for kind in ("StatefulSet", "NetworkPolicy", "Job-rollout"):
        kubernetes_validate.validate(resources[kind], "1.34", strict=True)
    assert resources["PrometheusRule"]["spec"] == manifest("../monitoring/alerts.yml")
    dashboard = (DEPLOY / "monitoring/grafana.json").read_text()
    assert resources["ConfigMap-dashboard"]["data"] == {"quorate.json": dashboard}
    (scraped,) = resources["ScrapeConfig"]["spec"]["staticConfigs"]
    assert scraped["labels"]["job"] == "quorate-jobs.shop"
    assert scraped["targets"][2] == "quorate-jobs-3.quorate-jobs-nodes.shop.svc:9001"
    assert "Secret" not in {each["kind"] for each in resources.values()}


def test_copy_works_twice_as_a_subchart(tmp_path):
    shutil.copytree(CHART, tmp_path / "charts/quorate", symlinks=True)
    child = {"name": "quorate", "version": manifest("chart/Chart.yaml")["version"]}
    children = [child | {"alias": name, "condition": f"{name}.enabled"} for name in "ab"]
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": children}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent))
    values = example() | {"enabled": True, "rollout": {"enabled": True}}
    both = render({"a": values, "b": values | {"fullnameOverride": "quorate-jobs-b"}}, tmp_path)
    alone = render(values)
    assert len(both) == 2 * len(alone)
    assert {name: both[name] for name in alone} == alone


def test_reused_values_of_release_0_5_are_enough(tmp_path):
    chart = shutil.copytree(CHART, tmp_path / "chart")
    released = """image clusterId replicas removedNodes onEmptyVolume maintenance options tls
        password storage resources spread archive networkPolicy monitoring podLabels"""
    defaults = manifest("chart/values.yaml")
    (chart / "values.yaml").write_text(json.dumps({key: defaults[key] for key in released.split()}))
    assert render(example(), chart) == render(example())
    assert "Job-rollout" in render({"rollout": {"enabled": True}}, chart)


@pytest.mark.parametrize(
    "values",
    ["openShift: true", "podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}"],
)
def test_platform_may_choose_the_ids(values):
    resources = render(yaml.safe_load(values) | {"rollout": {"enabled": True}})
    for kind in ("StatefulSet", "Job-rollout"):
        context = resources[kind]["spec"]["template"]["spec"]["securityContext"]
        assert context.keys() == {"runAsNonRoot", "fsGroupChangePolicy", "seccompProfile"}


def test_nodes_listen_on_both_families_unless_told_otherwise():
    variables = container_of({"extraEnv": [{"name": "QUORATE_LISTEN_HTTP", "value": "a:1"}]})["env"]
    addresses = [each["value"] for each in variables if "LISTEN" in each["name"]]
    assert addresses == ["[::]:7001", "[::]:8001", "a:1"]


def test_certificate_covers_short_and_full_names():
    names = render(example() | {"clusterDomain": "k8s"})["Certificate"]["spec"]["dnsNames"]
    assert set(names) == {
        *(f"quorate-jobs{rest}" for rest in ("", ".shop", ".shop.svc", ".shop.svc.k8s")),
        *(f"*.quorate-jobs-nodes.shop.svc{rest}" for rest in ("", ".k8s")),
        "localhost",
    }


def test_hook_reaches_the_nodes_but_is_not_one_of_them():
    values = {"rollout": {"enabled": True}, "networkPolicy": {"enabled": True, "clients": []}}
    resources = render(values | {"archive": {"claim": "archive"}})
    pod = resources["Job-rollout"]["spec"]["template"]
    labels = pod["metadata"]["labels"]
    assert not resources["Service"]["spec"]["selector"].items() <= labels.items()
    rule = resources["NetworkPolicy"]["spec"]["ingress"][-1]
    assert rule["from"] == [{"podSelector": {"matchLabels": labels}}]
    assert all(rule["resourceNames"] for rule in resources["Role-rollout"]["rules"])
    (container,) = pod["spec"]["containers"]
    assert [each["name"] for each in container["volumeMounts"]] == ["tmp", "tls"]
    script = container["command"][-1]
    assert script.strip() == (CHART / "files/rollout.py").read_text().strip()
    assert "$" not in script  # the kubelet would expand it
    assert "Job-rollout" not in render(values | {"maintenance": True})


def test_options_of_each_type():
    options = {"a": 67108864, "b": 0, "c": 0.5, "d": True, "e": False, "f": [1, "x: #y"], "g": None}
    arguments = container_of({"options": options})["args"]
    assert arguments[4:-1] == ["--a=67108864", "--b=0", "--c=0.5", "--d", "--f=1", "--f=x: #y"]


def test_maintenance_equals_the_plain_patch():
    (patch,) = manifest("maintenance.yaml")["spec"]["template"]["spec"]["containers"]
    container = container_of({"maintenance": True})
    assert {name: container.get(name) for name in patch} == patch


def test_policy_without_clients_admits_only_nodes():
    spec = render({"networkPolicy": {"enabled": True, "clients": []}})["NetworkPolicy"]["spec"]
    assert [rule["from"] for rule in spec["ingress"]] == [[{"podSelector": spec["podSelector"]}]]


@pytest.mark.parametrize(
    ("values", "advice"),
    [
        ("replicaCount: 5", "replicaCount"),
        ("replicas: 0", "replicas"),
        ("removedNodes: [3]", "node 3 would still run"),
        ("options: {data-dir: /tmp}", "use `storage`"),
        ("archive: {url: /tmp}", "s3://"),
        ("archive: {url: 's3://a', claim: b}", "one archive"),
        ("tls: {certManager: {issuerRef: {name: a}}}", "password.secret"),
        ("tls: {secret: b, certManager: {issuerRef: {name: a}}}", "would overwrite"),
        ("monitoring: {scrape: true}", "monitoring.secret"),
        ("{monitoring: {scrape: true, secret: a}, networkPolicy: {enabled: true}}", "would block"),
    ],
)
def test_wrong_values_are_refused(values, advice):
    done = helm("template", "jobs", values=yaml.safe_load(values))
    assert done.returncode != 0
    assert advice in done.stderr


def test_sizes_are_compared_in_bytes(tmp_path):
    # `1024Gi` blocked every later upgrade, because the API server returns it as `1Ti`.
    sizes = {
        1536 * 2**20: ["1536Mi", "1572864Ki"],
        2**40: ["1024Gi", "1Ti", "1099511627776"],
        2**50: ["1024Ti", "1Pi"],
        10**10: ["10G", "10000M", "10000000k", "10e9"],
        10**15: ["1000T", "1P"],
    }
    expected = {size: number for number, spellings in sizes.items() for size in spellings}
    chart = shutil.copytree(CHART, tmp_path / "chart")
    lines = [f'"{size}": {{{{ include "quorate.bytes" "{size}" }}}}\n' for size in expected]
    (chart / "templates/sizes.yaml").write_text("".join(lines))
    done = helm("template", "--show-only=templates/sizes.yaml", values={}, chart=chart)
    assert done.returncode == 0, done.stderr
    assert yaml.safe_load(done.stdout) == expected


def issue(certificate, folder):
    """Returns the files that a Certificate asks cert-manager for."""
    names = ",".join(f"DNS:{name}" for name in certificate["dnsNames"])
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    for options in (
        "-subj /CN=authority -keyout ca.key -out ca.crt",
        (
            f"-subj /CN={certificate['commonName']} -keyout tls.key -out tls.crt -CA ca.crt "
            f"-CAkey ca.key -addext subjectAltName={names} -addext basicConstraints=CA:FALSE "
            "-addext keyUsage=digitalSignature -addext extendedKeyUsage=serverAuth,clientAuth"
        ),
    ):
        subprocess.run(f"{request} {options}".split(), cwd=folder, check=True)
    return [folder / name for name in ("ca.crt", "tls.crt", "tls.key")]


@pytest.mark.machines
@pytest.mark.soak
@pytest.mark.parametrize("replicas", [1, 3])
def test_nodes_run_with_one_certificate_and_then_wait_on_empty_volumes(
    new_network, tmp_path, replicas
):
    hosts = new_network(replicas).hosts
    values = example() | {"replicas": replicas, "archive": {"claim": "archive"}}
    values["options"]["tls-auth-clients"] = True
    resources = render(values)
    certificate = resources["Certificate"]["spec"]
    (tmp_path / "admin-password").write_text("a long password for the test")
    (tmp_path / "quorate.toml").write_text(resources["ConfigMap"]["data"]["quorate.toml"])
    files = {
        certificate["secretName"]: issue(certificate, tmp_path),
        "quorate-password": [tmp_path / "admin-password"],
        "quorate-jobs": [tmp_path / "quorate.toml"],
    }
    pods, names = pods_of(resources["StatefulSet"], "shop", hosts, files)
    for host in hosts:
        host.hosts_file.write_text("".join(f"{names[name]} {name}\n" for name in names))
    nodes = [pod.start() for pod in pods]
    pods[0].quorate("put", "k", "v")
    archive = hosts[0].directory / "var/lib/quorate-archive/my-cluster"
    eventually(archive.exists, "the archive begins")

    pods, _ = pods_of(
        render(values | {"onEmptyVolume": "wait"})["StatefulSet"], "shop", hosts, files
    )
    for pod, node in zip(pods, nodes, strict=True):
        pods[0].quorate("upgrade", "--check", f"--node={pod.host.number}", "--wait=100")
        node.terminate()
        assert node.wait(HANG_S) == 0
        if pod.host.number == 3:
            shutil.rmtree(pod.data_dir)
        pod.start()
        eventually(lambda p=pod: p.host.log.count("serves clients") >= 2, "the node starts")
        if pod.host.number == 3:
            assert pod.run(*pod.probes[-1]).returncode != 0
            pods[0].quorate("member", "rejoin", f"{list(names)[-1]}:7001")
        eventually(lambda p=pod: p.run(*p.probes[-1]).returncode == 0, "the node is ready")
    assert pods[-1].quorate("get", "k").strip() == "v"
