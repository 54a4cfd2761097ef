"""Clearing a cache deletes its whole database, so no guide may keep jobs in that database."""

import re
from pathlib import Path

DOCS = Path(__file__).parents[2] / "docs"


def test_no_other_guide_uses_the_database_of_djangos_cache():
    databases = {True: set(), False: set()}
    for page in DOCS.glob("develop/**/*.md"):
        for line in page.read_text().splitlines():
            databases["LOCATION" in line].update(re.findall(r":\d{4}/(\d+)", line))
    assert databases[True]
    assert databases[True].isdisjoint(databases[False])
