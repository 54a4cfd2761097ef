"""Writes alert rules and the table of docs/findings.md: `python -m tests.findings_pages`."""

import json
from pathlib import Path

from quorate.node.findings.catalogue import FINDINGS
from quorate.node.findings.definition import Finding

ROOT = Path(__file__).parents[1]
NOTE = "`python -m tests.findings_pages` writes the rest from src/quorate/node/findings."
PENDING = {"critical": "1m", "warning": "2m", "notice": "1h"}
"""How long a finding lasts before its alert fires."""


def alert_name(finding: Finding) -> str:
    return "Quorate" + finding.name.title().replace("-", "")


def sentence(clause: str) -> str:
    return f"{clause[0].upper()}{clause[1:]}."


def rule(finding: Finding) -> str:
    return f"""
      - alert: {alert_name(finding)}
        expr: quorate_finding{{name="{finding.name}"}} == 1
        for: {PENDING[finding.severity]}
        labels: {{severity: {finding.severity}}}
        annotations:
          summary: {json.dumps(f"{{{{ $labels.instance }}}}: {finding.cause}.")}
          action: {json.dumps(sentence(finding.action))}
"""


def row(finding: Finding) -> str:
    effects = {
        "serving": finding.prevents_serving,
        "restart": finding.prevents_restart,
        "failover": finding.prevents_failover,
    }
    prevents = ", ".join(effect for effect, is_prevented in effects.items() if is_prevented)
    cells = (f"`{finding.name}`", finding.severity, finding.cause, finding.action, prevents)
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |\n"


def current_texts() -> dict[Path, str]:
    """Returns each file as it should be: its own beginning, and the generated rest."""
    heading = "| name | severity | meaning | what to do | prevents |\n|---|---|---|---|---|\n"
    generated = {
        ROOT / "deploy/monitoring/alerts.yml": (
            f"  # {NOTE}\n",
            "  - name: quorate-findings\n    rules:" + "".join(map(rule, FINDINGS)),
        ),
        ROOT / "docs/findings.md": (
            f"<!-- {NOTE} -->\n",
            "\n" + heading + "".join(map(row, FINDINGS)),
        ),
    }
    return {
        path: path.read_text().partition(mark)[0] + mark + rest
        for path, (mark, rest) in generated.items()
    }


if __name__ == "__main__":
    for path, text in current_texts().items():
        path.write_text(text)
