import importlib.util
import re

import pytest
from benchmarks.figures import BLOCK, JOBS_PER_RUN, ORIGIN, PAGE, README, ROOT, headlines, measure
from benchmarks.harness.systems.quorate import Quorate
from benchmarks.harness.tables import read_cells, replace_cells
from benchmarks.harness.versions import program_of

PRINTED = "| load | a | b | c |\n|---|---|---|---|\n| get | 1 | 2 | 3 |\n| set | 4 | 5 | 6 |"


def block(program, row):
    return f"Prose.\n\n```sh\npython {program}\n```\n\n| rate | c | a |\n|---|---|---|\n{row}\n\n"


def test_each_table_of_the_page_stands_under_programs_that_exist():
    page = PAGE.read_text()
    assert read_cells(BLOCK.sub("", page)) == {}
    assert len(ORIGIN.findall(page)) == 1
    for name in re.findall(r"-m (benchmarks\.[a-z_]+)", page):
        assert importlib.util.find_spec(name), name


def test_readme_has_the_figures_of_the_page():
    page, readme = PAGE.read_text(), README.read_text()
    shown = read_cells(readme.partition("## Safety and cost")[2].partition("\n## ")[0])
    figures = {name: cell for name, cell in shown.items() if name[1] != "Redis's configuration"}
    assert figures == headlines(page)
    assert f"| {JOBS_PER_RUN:,} jobs | lost | stranded | duplicated | errors |" in page


def test_readme_adds_up_all_runs_of_all_libraries():
    page = PAGE.read_text()
    for library, lost in (("Sidekiq", "1, 2, 3"), ("BullMQ", "0, 0, 40"), ("Celery", "1000, 0, 0")):
        page = replace_cells(page, {(f"{library}, Redis with Sentinel", "lost"): lost})
    cells, row = headlines(page), "Sidekiq, BullMQ and Celery on Redis"
    assert (cells[row, "jobs"], cells[row, "lost"]) == ("45,000", "1,046")


def test_readme_takes_no_ratio_from_a_comparison_of_builds():
    page = PAGE.read_text()
    builds = "| load | ratio |\n|---|---|\n| `SET` of 64 bytes | 99 |\n\n"
    command = "```sh\npython -m benchmarks.speed.comparison --against interpreted\n```\n\n"
    assert headlines(command + builds + page) == headlines(page)


def test_run_goes_on_after_a_failure_and_repeats_only_that(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "first.py").write_text(f"print({PRINTED!r}); raise SystemExit(1)")
    (tmp_path / "second.py").write_text(f"print({PRINTED!r})")
    page = block("first.py", "| get | 0 | 0 |") + block("second.py", "| set | 0 | |")
    assert measure(page, tmp_path)[1] == ["python first.py: no figure for ('get', 'c')"]

    (tmp_path / "second.py").replace(tmp_path / "first.py")
    renewed = block("first.py", "| get | 3 | 1 |") + block("second.py", "| set | 6 | |")
    assert measure(page, tmp_path) == (renewed, [])


@pytest.mark.long
def test_other_checkout_reports_its_own_version(tmp_path):
    """`--against` labelled it with the version that is installed for this checkout."""
    (tmp_path / "src").symlink_to(ROOT / "src")
    (tmp_path / "pyproject.toml").write_text('[project]\nversion = "0.0.7"')
    assert " 0.0.7 " in Quorate(tmp_path, program=program_of(str(tmp_path))).version()
