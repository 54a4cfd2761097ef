"""`level-not-raised` says when the level will be raised, and what to do before that."""

import re
from datetime import UTC, datetime
from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.node.findings.test_tracker import leader_status

from quorate.node.findings.catalogue import findings_of
from quorate.node.findings.level import UPGRADE_STEPS
from quorate.node.settings import NodeSettings
from quorate.protocol.status import GracePeriod

pytestmark = pytest.mark.long

DAY_MS = 86_400_000
NOON_MS = int(datetime(2027, 3, 1, 12, tzinfo=UTC).timestamp() * 1000)
OVER, KEEPS = GracePeriod(0, keeps_level=False), GracePeriod(DAY_MS, keeps_level=True)
WEEK = GracePeriod(NodeSettings().grace_period_us // 1000, keeps_level=False)


def finding(*periods, level=9, **changes):
    status = leader_status(3)
    members = tuple(
        replace(member, grace_period=period, latest_level=11)
        for member, period in zip(status.members, periods, strict=True)
    )
    changes |= {"members": members, "level": level, "latest_level": 11, "clock_ms": NOON_MS}
    (found,) = findings_of(replace(status, **changes))
    return found


@pytest.mark.parametrize(
    ("periods", "outlook", "choice"),
    [
        ((OVER, WEEK, OVER), "automatically on 2027-03-08", "start one node with --keep-level"),
        ((WEEK, WEEK, None), "the same release for seven days", "start one node with --keep-level"),
        ((OVER, OVER, OVER), "all members are healthy", "start one node with --keep-level"),
        ((OVER, None, KEEPS), "kept by node 3", "remove --keep-level"),
    ],
)
def test_it_says_when(periods, outlook, choice):
    found = finding(*periods)
    assert outlook in found.cause
    assert found.action.endswith(choice)


@pytest.mark.parametrize(("level", "named"), [(1, "7 8 9 10 11"), (9, "10 11"), (10, "11")])
def test_it_names_the_steps_of_every_level_that_will_be_crossed(level, named):
    action = finding(WEEK, WEEK, WEEK, level=level).action
    assert re.findall(r"for level (\d+)", action) == named.split()


def test_an_embedded_node_is_told_its_own_setting_and_nothing_about_keys():
    action = finding(WEEK, WEEK, WEEK, level=7, is_embedded=True, client_address="").action
    assert re.findall(r"for level (\d+)", action) == ["8"]
    assert "keeps_level=True" in action


def test_each_level_with_steps_in_the_changelog_has_one_in_the_finding():
    changelog = (Path(__file__).parents[3] / "CHANGELOG.md").read_text()
    levels = re.findall(r"^#+ Raising the level to (\d+)$", changelog, re.MULTILINE)
    assert sorted(map(int, levels)) == list(UPGRADE_STEPS)
