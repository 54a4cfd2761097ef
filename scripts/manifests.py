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


def plain_manifests() -> dict[Path, str]:
    """Returns the text of each file. Kustomize adds the registry, and makes the ConfigMap."""
    if HELM is None:
        raise SystemExit("there is no helm: run `make test-programs`")
    options = ["--namespace=quorate", "--kube-version=1.34.0", "--set=image.repository=quorate"]
    output = subprocess.check_output([HELM, "template", "quorate", CHART, *options], text=True)  # noqa: S603 - fixed arguments
    documents: dict[str, list[str]] = {}
    for part in re.split(r"(?m)^---\n# Source: quorate/templates/", output)[1:]:
        name, _, text = part.partition("\n")
        documents.setdefault(name, []).append(text.strip() + "\n")
    (config,) = documents.pop("config.yaml")
    documents["quorate.toml"] = [yaml.safe_load(config)["data"]["quorate.toml"]]
    return {CHART.parent / name: _HEADER + "---\n".join(texts) for name, texts in documents.items()}


if __name__ == "__main__":
    for path, content in plain_manifests().items():
        path.write_text(content, "utf-8")
