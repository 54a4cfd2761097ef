"""Renders the plain manifests of `deploy/kubernetes` from the chart: `make manifests`."""

import re
import shutil
import subprocess
from pathlib import Path

import yaml

ROOT = Path(__file__).parents[1]
CHART = ROOT / "deploy/kubernetes/chart"
HELM = shutil.which("helm", path=ROOT / "build/helm/bin") or shutil.which("helm")
_HEADER = "# Rendered from the chart by `make manifests`.\n"
_OMITTED_LABELS = re.compile(
    r"""(?mx)
    ^\ +(helm\.sh/chart | app\.kubernetes\.io/managed-by):.*\n  # Helm does not manage these objects
    | ^\ +app\.kubernetes\.io/version:.*\n  # Kustomize chooses the image's tag
    | ^\ {8}app\.kubernetes\.io/instance:.*\n  # the pods carry only their selector
    """
)


def plain_manifests() -> dict[Path, str]:
    """Returns the text of each file. Kustomize adds the registry, and makes the ConfigMap."""
    if HELM is None:
        raise SystemExit("there is no helm: run `make install-test-programs`")
    options = ["--namespace=quorate", "--kube-version=1.34.0", "--set=image.repository=quorate"]
    output = subprocess.check_output([HELM, "template", "quorate", CHART, *options], text=True)  # noqa: S603 - fixed arguments
    # Kustomize sets the namespace. A patch without one would not match a resource that has one.
    output = output.replace('  namespace: "quorate"\n', "")
    output = _OMITTED_LABELS.sub("", output)
    documents: dict[str, list[str]] = {}
    for part in re.split(r"(?m)^---\n# Source: quorate/templates/", output)[1:]:
        name, _, text = part.partition("\n")
        documents.setdefault(name, []).append(text.strip() + "\n")
    (config,) = documents.pop("config.yaml")
    documents["quorate.toml"] = [yaml.safe_load(config)["data"]["quorate.toml"]]
    return {CHART.parent / name: _HEADER + "---\n".join(texts) for name, texts in documents.items()}


def monitoring_copies() -> dict[Path, str]:
    """Returns the chart's alerts and dashboard. A link would break when the chart is copied."""
    return {
        CHART / "files" / name: (ROOT / "deploy/monitoring" / name).read_text("utf-8")
        for name in ("alerts.yml", "grafana.json")
    }


def restart_pods() -> dict[Path, str]:
    """Returns the chart's hook as a shell script, which also works if it is copied alone."""
    program = (CHART / "files/rollout.py").read_text("utf-8").partition("\n")[2]
    script = (
        "#!/bin/sh\n"
        "# Generated from chart/files/rollout.py by `make manifests`.\n"
        f"exec python3 -Ic 'exec(open(3).read())' 3<<'END'\n{program}END\n"
    )
    return {CHART.parent / "restart-pods": script}


if __name__ == "__main__":
    for path, content in (monitoring_copies() | restart_pods() | plain_manifests()).items():
        path.write_text(content, "utf-8")
