"""Generates the Prometheus alert rules and the findings reference from the findings catalogue."""

import json
from pathlib import Path

from scripts.reference import ROOT

from quorate.node.findings.catalogue import FAMILIES, FINDINGS
from quorate.node.findings.definition import Finding

NOTE = "`make reference` writes the rest from src/quorate/node/findings."
PENDING = {"critical": "1m", "warning": "2m", "notice": "1h"}
"""How long a finding must last before its alert fires, by severity."""
OWN_PENDING = {
    "no-leader": "1m",
    "follower-silent": "2m",
    "follower-lagging": "5m",
    "slow-disk": "10m",
    "disk-filling": "5m",
    "snapshot-failed": "1m",
    "snapshot-lost": "5m",
    "archive-behind": "5m",
    "near-maxmemory": "5m",
    "connections-refused": "0s",
    "certificate-expiring": "0s",
}
"""The findings whose pending time does not follow from their severity."""
ABOUT_MEMBERS = ("follower-", "member-")
"""Findings with these prefixes have the label `member`."""
DETAILS = {
    "limit-reached": ("increase(quorate_limit_refusals_total[10m]) > 0", "limit"),
    "certificate-expiring": (
        "quorate_certificate_expiry_timestamp_seconds - time() < 30 * 86400",
        "subject",
    ),
}
"""For each finding: a query whose labels distinguish its cases, and the label for the summary."""


def alert_name(finding: Finding) -> str:
    return "Quorate" + finding.name.title().replace("-", "")


def sentence(clause: str) -> str:
    return f"{clause[0].upper()}{clause[1:]}."


def query(name: str) -> str:
    text = f'quorate_finding{{name="{name}"}} == 1'
    if name.startswith(ABOUT_MEMBERS):
        text = f'quorate_member_finding{{name="{name}"}} == 1'
    if name == "member-unreachable":  # a member that is down has an alert already
        text += " unless on (job, member) quorate_raft_follower_in_touch == 0"
    if name in DETAILS:
        text = f"{DETAILS[name][0]} and on (job, instance) {text}"
    return text


def rule(finding: Finding) -> str:
    name, place = finding.name, "{{ $labels.instance }}"
    if name.startswith(ABOUT_MEMBERS):
        place += ", about member {{ $labels.member }}"
    if name in DETAILS:
        place += f", about {{{{ $labels.{DETAILS[name][1]} }}}}"
    return f"""
      - alert: {alert_name(finding)}
        expr: {query(name)}
        for: {OWN_PENDING.get(name, PENDING[finding.severity])}
        labels: {{severity: {finding.severity}}}
        annotations:
          summary: {json.dumps(f"{place}: {finding.cause}.")}
          action: {json.dumps(sentence(finding.action))}
"""


def row(finding: Finding) -> str:
    effects = {
        "serving": finding.prevents_serving,
        "restart": finding.prevents_restart,
        "failover": finding.prevents_failover,
    }
    prevents = ", ".join(effect for effect, is_prevented in effects.items() if is_prevented)
    notes = f"{finding.severity}; prevents {prevents}" if prevents else finding.severity
    return f"- **`{finding.name}`** ({notes}): {finding.cause}. {sentence(finding.action)}\n"


def pages() -> dict[Path, str]:
    """Returns each file's contents: the existing text up to the note, then the generated text."""
    generated = {
        ROOT / "deploy/monitoring/alerts.yml": (
            f"  # {NOTE}\n",
            "  - name: quorate-findings\n    rules:" + "".join(map(rule, FINDINGS)),
        ),
        ROOT / "docs/reference/findings.md": (
            f"<!-- {NOTE} -->\n",
            "".join(
                f"\n### {title}\n\n{''.join(map(row, family.findings))}"
                for title, family in FAMILIES.items()
            ),
        ),
    }
    return {
        path: path.read_text().partition(mark)[0] + mark + rest
        for path, (mark, rest) in generated.items()
    }
