"""What Helm renders without an API server, and real nodes that run it."""

import json
import re
import shutil
import subprocess
from importlib.metadata import version

import kubernetes_validate
import pytest
import yaml
from scripts.manifests import CHART, HELM, ROOT, monitoring_copies, plain_manifests, restart_pods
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


def pod_of(resource):
    return resource["spec"]["template"]


def container_of(values):
    return pod_of(render(values)["StatefulSet"])["spec"]["containers"][0]


@pytest.fixture
def first_installation(tmp_path):
    """A copy of the chart that renders the installation's check even without an API server."""
    chart = shutil.copytree(CHART, tmp_path / "chart")
    helpers = chart / "templates/_helpers.tpl"
    helpers.write_text(re.sub(r"\$hasServer := .* -}}", "$hasServer := 1 -}}", helpers.read_text()))
    return chart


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


def test_reused_values_are_enough(tmp_path):
    """With `--reuse-values`, a cluster keeps the values of 0.5.0 through all its upgrades."""
    chart = shutil.copytree(CHART, tmp_path / "chart")
    show = ["git", "show", "0fe276a8:deploy/kubernetes/chart/values.yaml"]
    (chart / "values.yaml").write_bytes(subprocess.check_output(show, cwd=ROOT))
    for values in ({}, example()):
        assert render(values, chart) == render(values)
    assert "Job-rollout" in render({"rollout": {"enabled": True}}, chart)


def test_every_object_and_pod_has_the_labels(first_installation):
    common = {"number": "12345678", "boolean": "true", "octal": "007", "empty": ""}
    values = example() | {"commonLabels": common, "rollout": {"enabled": True}}
    resources = render(values | {"serviceAccount": {"annotations": {"a": "b"}}}, first_installation)
    pods = [pod_of(resources[name]) for name in ("StatefulSet", "Job-rollout", "Deployment-check")]
    expected = common | {
        "app.kubernetes.io/instance": "jobs",
        "app.kubernetes.io/managed-by": "Helm",
        "app.kubernetes.io/version": version("quorate"),
    }
    for each in (*resources.values(), *pods):
        labels = each["metadata"]["labels"]
        assert expected.items() <= labels.items()
        assert "quorate-jobs" in labels["app.kubernetes.io/name"]
        assert ("helm.sh/chart" in labels) == (each not in pods)


def test_labels_change_no_selector_or_claim():
    labels = {"team": "shop", "app.kubernetes.io/instance": "other"}
    resources = render({"commonLabels": labels, "podLabels": labels})
    selector = {"app.kubernetes.io/name": "quorate-jobs"}
    for name in ("Service", "Service-nodes"):
        assert resources[name]["spec"]["selector"] == selector
    for name in ("StatefulSet", "PodDisruptionBudget"):
        assert resources[name]["spec"]["selector"] == {"matchLabels": selector}
    (claim,) = resources["StatefulSet"]["spec"]["volumeClaimTemplates"]
    assert claim["metadata"] == {"name": "data"}


def test_specific_labels_replace_common_ones():
    own = {"team": "own", "app.kubernetes.io/instance": "own"}
    values = {"podLabels": own, "rollout": {"enabled": True, "podLabels": own}}
    values["monitoring"] = {"alerts": True, "labels": own}
    resources = render(values | {"commonLabels": {"team": "common"}})
    pods = [pod_of(resources[name]) for name in ("StatefulSet", "Job-rollout")]
    for each in (*pods, resources["PrometheusRule"]):
        assert own.items() <= each["metadata"]["labels"].items()
    assert resources["StatefulSet"]["metadata"]["labels"]["team"] == "common"


def test_new_chart_version_alone_replaces_no_pod(tmp_path):
    chart = shutil.copytree(CHART, tmp_path / "chart")
    versions = {"version": "9.0.0+abc", "appVersion": "9.0.0"}  # Flux appends the commit
    (chart / "Chart.yaml").write_text(json.dumps(manifest("chart/Chart.yaml") | versions))
    values = {"image": {"tag": f"1.10@sha256:{'0' * 64}"}}
    old, new = (render(values, each)["StatefulSet"] for each in (CHART, chart))
    assert new["spec"] == old["spec"]
    assert new["metadata"]["labels"]["helm.sh/chart"] == "quorate-9.0.0_abc"
    assert new["metadata"]["labels"]["app.kubernetes.io/version"] == "1.10"


@pytest.mark.parametrize("machines", ["required", "preferred"])
def test_affinity_adds_to_the_spread(machines):
    term = {"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "database"}}}
    rules = {
        "requiredDuringSchedulingIgnoredDuringExecution": [term],
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": term}],
    }
    values = {"spread": {"machines": machines}}
    usual, extended = (
        pod_of(render(values | {"affinity": affinity})["StatefulSet"])["spec"]["affinity"]
        for affinity in ({}, {"podAffinity": rules, "podAntiAffinity": rules})
    )
    both = {kind: own + usual["podAntiAffinity"].get(kind, []) for kind, own in rules.items()}
    assert extended == {"podAffinity": rules, "podAntiAffinity": both}


def test_all_pods_share_the_pull_policy_and_the_machines(first_installation):
    term = {"matchExpressions": [{"key": "ssd", "operator": "Exists"}]}
    machines = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    values = {"image": {"pullPolicy": "Never"}, "affinity": {"nodeAffinity": machines}}
    resources = render(values | {"rollout": {"enabled": True}}, first_installation)
    for name in ("StatefulSet", "Job-rollout", "Deployment-check"):
        kubernetes_validate.validate(resources[name], "1.34", strict=True)
        pod = pod_of(resources[name])["spec"]
        assert pod["containers"][0]["imagePullPolicy"] == "Never"
        assert pod["affinity"]["nodeAffinity"] == machines
        assert ("podAntiAffinity" in pod["affinity"]) == (name == "StatefulSet")


def test_annotations_reach_the_clients_service_and_the_nodes_account():
    own = {"annotations": {"example.com/id": "123"}}
    resources = render({"service": own, "serviceAccount": own, "rollout": {"enabled": True}})
    annotated = {
        name for name, each in resources.items() if own.items() <= each["metadata"].items()
    }
    assert annotated == {"Service", "ServiceAccount"}
    assert pod_of(resources["StatefulSet"])["spec"]["serviceAccountName"] == "quorate-jobs"

    resources = render({"serviceAccountName": "existing"})
    assert "ServiceAccount" not in resources
    assert pod_of(resources["StatefulSet"])["spec"]["serviceAccountName"] == "existing"


def test_installation_check_reaches_the_nodes_but_is_not_one_of_them(first_installation):
    resources = render({"networkPolicy": {"enabled": True}}, first_installation)
    labels = pod_of(resources["Deployment-check"])["metadata"]["labels"]
    assert not resources["Service"]["spec"]["selector"].items() <= labels.items()
    assert {
        "ports": [{"port": 9001, "protocol": "TCP"}],
        "from": [{"podSelector": resources["Deployment-check"]["spec"]["selector"]}],
    } in resources["NetworkPolicy"]["spec"]["ingress"]


def test_installation_check_is_absent_where_nothing_should_wait(first_installation):
    assert "Deployment-check" not in render({})
    for values in ({"maintenance": True}, {"installCheck": {"enabled": False}}):
        assert "Deployment-check" not in render(values, first_installation)
    upgrade = helm("template", "jobs", "--is-upgrade", values={}, chart=first_installation)
    assert "kind: StatefulSet" in upgrade.stdout
    assert "kind: Deployment" not in upgrade.stdout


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
    (source,) = rule["from"]
    assert source["podSelector"]["matchLabels"] == {
        "app.kubernetes.io/name": "rollout-quorate-jobs"
    }
    assert source["podSelector"]["matchLabels"].items() <= labels.items()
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
        ("commonLabels: {app.kubernetes.io/name: a}", "remove it from commonLabels"),
        ("podLabels: {app.kubernetes.io/name: a}", "remove it from podLabels"),
        ("commonLabels: {release: 1.10}", "want string"),  # it would become 1.1
        ("commonLabels: {critical: true}", "want string"),
        ("image: {pullPolicy: always}", "IfNotPresent"),
        ("affinity: {nodeAfinity: {}}", "nodeAfinity"),
        ("{serviceAccountName: a, serviceAccount: {annotations: {a: b}}}", "remove serviceAcc"),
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
