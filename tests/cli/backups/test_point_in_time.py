"""A time for `--at` is understood exactly, or refused with advice."""

import subprocess
import time
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cli.backups.point_in_time import describe_date, parse_point_in_time
from quorate.restore.points_in_time import PointInTime
from quorate.server.process.output import json_line, text_line

BERLIN = "CET-1CEST,M3.5.0,M10.5.0/3"
AT_S = 1_798_203_780
"""2026-12-25 14:03 in Berlin."""


@pytest.fixture(autouse=True, scope="module")
def in_berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", BERLIN)
        time.tzset()
        yield
    time.tzset()


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "later_ms"),
    [
        ("2026-12-25 14.03", 0),
        ("2026-12-25 14.03.07", 7000),
        ("2026-12-25_14-03", 0),
        ("2026-12-25-14-03", 0),
        ("2026-12-25_14-03-07", 7000),
        ("2026-12-25T13-03-07Z", 7000),
        ("20261225_1403", 0),
        ("20261225-140307", 7000),
        ("2026/12/25 14:03:07.25", 7250),
        ("2026-12-25 2:03 pm", 0),
        ("2026-12-25 14:03 CET", 0),
        ("2026-12-25 06:03-07", 0),
        ("2026-12-25T14+01", -180_000),
        ("2026-12-25 14:03:00 +0100 CET", 0),
        ("2026-W52-5T14:03", 0),
        ("2026-12-25", -50_580_000),
        ("25.12.2026, 14:03", 0),
        ("Fri 2026-12-25 14:03:00 CET", 0),
        ("Fri Dec 25 02:03:00 PM CET 2026", 0),
        ("Fri 25 Dec 2026 02:03:00 PM CET", 0),
        ("Fri 25 Dec 13:03:00 GMT 2026", 0),
        ("Fri Dec 25 10:03:00 -03 2026", 0),
        ("Fri Dec 25 14:03:00 2026", 0),
        ("Fri Dec 25 13:03:00 2026 +0000", 0),
        ("Fri Dec 25 2026 14:03:00 GMT+0100 (Central European Standard Time)", 0),
        ("December 25, 2026 at 2:03\N{NARROW NO-BREAK SPACE}PM", 0),
        ("25 Dec 2026 14:03:00.123", 123),
        ("[25/Dec/2026:13:03:00 +0000]", 0),
        (text_line(AT_S + 0.5, "INFO", "restored 2020-01-01T00:00:00.000Z"), 500),
        ("Dec 25 14:03:01 a quorate[7]: " + text_line(AT_S, "WARNING", "text"), 0),
        (json_line(AT_S, "INFO", "text"), 0),
    ],
)
def test_understood(text, later_ms):
    assert parse_point_in_time(text) == PointInTime(date_ms=AT_S * 1000 + later_ms)


@pytest.mark.parametrize(
    "text",
    ["304", "index 304 (2026-12-25T22:05:59.000Z)", "/b/my-cluster-20261225T220559Z-index-304.tar"],
)
def test_index(text):
    assert parse_point_in_time(text) == PointInTime(index=304)


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("14.03", "lacks the day"),
        ("Dec 25 14:03:07", "lacks the year"),
        ("01/02/2026 14:03", "which number is the month"),
        ("2026-12-25 14-03", "minutes or a zone"),
        ("2026-12-25T14-03", "minutes or a zone"),
        ("2026-12-25-05:00", "where the time begins"),
        ("2026-12-25+01:00", "write a time"),
        ("2026-12-25 14.5", "write a time"),
        ("2026-12-25 14:03.07", "write a time"),
        ("2026-12-25 14:03-30", "not a valid time zone"),
        ("2026-12-25 14:03 UTC+1", "write a time"),
        ("2026-12-25 14:03 CST", "is CET at that time"),
        ("2026-12-25 14:03 CEST", "is CET at that time"),
        ("2026-12-25 14:03 Europe/Atlantis", "knows no zone"),
        ("2026-12-25 2:03 +01:00 pm", "write a time"),
        ("2026-12-25 2:03 +01:00 CET PM", "write a time"),
        ("2026-12-25 14:03 AM", "no hour 14"),
        ("2026-02-30 14:03", "day .* range"),
        ("Thu Dec 25 14:03:00 CET 2026", "is a Friday"),
        ("2026-10-25 02:30", r"twice.*02:30:00\+02:00 for the first.*02:30:00\+01:00"),
        ("2026-03-29 02:30", "skip"),
        ("1798203780.5", "need an @"),
        ("@1798203780123", "not milliseconds"),
    ],
)
def test_refused(text, advice):
    with pytest.raises(ValueError, match=advice):
        parse_point_in_time(text)


@pytest.mark.parametrize("option", ["-R", "-u", "-Ins", "--rfc-3339=seconds", "+%c %z", "--"])
@pytest.mark.parametrize("seconds", [AT_S, 1_792_888_200, 1_792_891_800, 1_767_225_600])
@pytest.mark.long
def test_output_of_date(option, seconds):
    """Two of these are 02:30 in the night in which that hour comes twice."""
    command = ["date", f"--date=@{seconds}", option]
    environment = {"TZ": BERLIN, "PATH": "/usr/bin:/bin"}
    text = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
    assert parse_point_in_time(text.stdout) == PointInTime(date_ms=seconds * 1000)


@given(st.integers(0, 4 * 10**12))
@pytest.mark.long
def test_moment_as_it_is_shown_can_be_given_again(date_ms):
    for text in describe_date(date_ms).split(", which is "):
        assert parse_point_in_time(text) == PointInTime(date_ms=date_ms)


@pytest.mark.long
@given(st.integers(0, 4 * 10**9), st.sampled_from(["%FT%T", "%F %H:%M", "%Y%m%dT%H%M%S", "%FT%H"]))
def test_iso_forms_keep_their_meaning(seconds, form):
    for zone in ("Z", "+01:00", "-0330", "+05"):
        text = datetime.fromtimestamp(seconds, UTC).strftime(form) + zone
        expected_s = datetime.fromisoformat(text).timestamp()
        assert parse_point_in_time(text) == PointInTime(date_ms=int(expected_s) * 1000)
