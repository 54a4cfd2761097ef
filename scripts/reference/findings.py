"""Generates the Prometheus alert rules and the findings reference from the findings catalogue."""

import json
from pathlib import Path

from scripts.reference import ROOT

from quorate.node.findings.catalogue import FAMILIES, FINDINGS
from quorate.node.findings.definition import Finding

NOTE = "`make reference` writes the rest from src/quorate/node/findings."
PENDING = {"critical": "1m", "warning": "2m", "notice": "1h"}
"""How long a finding must last before its alert fires, by severity."""
STORED_BYTES = "quorate_snapshot_size_bytes + quorate_log_size_bytes"
RELEASED = {
    "no-leader": ("quorate_raft_has_leader == 0", "1m"),
    "follower-silent": ("quorate_raft_follower_in_touch == 0", "2m"),
    "follower-lagging": ("quorate_raft_follower_lag_entries > 10000", "5m"),
    "slow-disk": (
        "histogram_quantile(0.99, rate(quorate_log_sync_duration_seconds_bucket[5m])) > 0.1",
        "10m",
    ),
    "disk-filling": (
        f"quorate_disk_free_bytes < 2 * ({STORED_BYTES}) + 2 ^ 28",
        "5m",
    ),
    "snapshot-failed": ("quorate_snapshot_failed == 1", "1m"),
    "snapshot-lost": ("quorate_snapshot_lost == 1", "5m"),
    "archive-behind": ("quorate_archive_lag_seconds > 60", "5m"),
    "near-maxmemory": ("quorate_data_bytes / (quorate_maxmemory_bytes > 0) > 0.9", "5m"),
    "connections-refused": ("increase(quorate_refused_connections_total[10m]) > 0", "0s"),
    "certificate-expiring": (
        "quorate_certificate_expiry_timestamp_seconds - time() < 30 * 86400",
        "0s",
    ),
}
"""The query and pending time of each alert from release 0.2.0, whose nodes report no findings."""
ABOUT_MEMBERS = ("follower-", "member-")
"""Findings with these prefixes have the label `member`."""
DETAILS = {
    "limit-reached": ("increase(quorate_limit_refusals_total[10m]) > 0", "limit"),
    "certificate-expiring": (RELEASED["certificate-expiring"][0], "subject"),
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
    if name in RELEASED:
        text = f"({text}) or ({RELEASED[name][0]} unless on (job, instance) quorate_finding)"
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
        for: {RELEASED[name][1] if name in RELEASED else PENDING[finding.severity]}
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
