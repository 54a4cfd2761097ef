"""Checks on the checkout as a whole: layers, links, and names that the manual has to contain."""

import importlib
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from importlib.metadata import version
from pathlib import Path

import click
import msgspec
import pytest

from quorate.cli.environment import variables_of
from quorate.cli.main import cli
from quorate.client.core.errors import exception_of
from quorate.codec.batch import Refusal, Submission, encode_batch
from quorate.codec.log import WriteRecord, encode_record
from quorate.kv.formats.level1 import Put
from quorate.node.parsing.parser import COMMANDS
from quorate.node.requests.results import NOT_EXECUTED, READ_UNAVAILABLE, UNKNOWN, encode_outcome
from quorate.protocol.status import (
    ArchiveStatus,
    LinkStatus,
    MemberStatus,
    NodeStatus,
    SnapshotProgress,
)
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry, EntryKind

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
PAGES = {
    path: path.read_text() for path in [*sorted(ROOT.glob("*.md")), *sorted(DOCS.rglob("*.md"))]
}
MANUAL = "\n".join(text for path, text in PAGES.items() if DOCS in path.parents)


def table_row(name, text):
    """Returns the only table row that begins with this name."""
    rows = [line for line in text.splitlines() if line.startswith(f"| `{name}`")]
    assert len(rows) == 1, f"{name} has {len(rows)} rows"
    return rows[0]


# --------------------------------------------------------------------- layers


def test_imports_go_only_downward():
    # In a process of its own: import-linter silences all existing loggers.
    program = "from importlinter.cli import lint_imports_command as lint; lint()"
    linted = subprocess.run(
        [sys.executable, "-c", program, "--no-cache"],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert linted.returncode == 0, linted.stdout


def test_folders_are_documented():
    text = (DOCS / "internals/architecture.md").read_text()
    for path in (ROOT / "src/quorate").glob("*/__init__.py"):
        table_row(f"{path.parent.name}/", text)


# --------------------------------------------------------------------- links


def anchors(text):
    """Returns the anchors of a page's headings, as mkdocs makes them."""
    text = re.sub(r"^```.*?^```", "", text, flags=re.MULTILINE | re.DOTALL)
    for heading in re.findall(r"^#+ (.+)$", text, re.MULTILINE):
        words = re.sub(r"[^\w\s-]", "", heading).strip().lower()
        yield re.sub(r"[-\s]+", "-", words)


def test_links_lead_somewhere():
    for path, text in PAGES.items():
        for target, anchor in re.findall(r"\]\(([^)#:\s]*)(?:#([\w-]+))?\)", text):
            linked = path.parent / target if target else path
            assert linked.exists(), f"{path.name} links to {target}"
            if anchor:
                assert anchor in anchors(linked.read_text()), f"{path.name}: {target}#{anchor}"


def test_pages_are_in_navigation():
    names = sorted(str(path.relative_to(DOCS)) for path in PAGES if DOCS in path.parents)
    navigation = re.findall(r" (\S+\.md)$", (ROOT / "mkdocs.yml").read_text(), re.MULTILINE)
    assert sorted(navigation) == names


def test_named_files_exist():
    folders = "|".join(path.name for path in (ROOT / "src/quorate").iterdir() if path.is_dir())
    pattern = re.compile(rf"`((?:tests|src|benchmarks|{folders})/[\w/]+\.py)`")
    for path, text in PAGES.items():
        for name in pattern.findall(text):
            places = [ROOT / name, ROOT / "src/quorate" / name]
            assert any(place.exists() for place in places), f"{path.name} names {name}"


# --------------------------------------------------------------------- commands


def all_commands(command, name) -> Iterator[tuple[str, click.Command]]:
    """Returns a command and its subcommands with their full names."""
    yield name, command
    if isinstance(command, click.Group):
        context = click.Context(command)
        for subcommand in command.list_commands(context):
            yield from all_commands(
                command.get_command(context, subcommand), f"{name} {subcommand}"
            )


def test_commands_are_documented():
    for name, command in all_commands(cli, "quorate"):
        assert re.search(rf"\b{name}\b", MANUAL), name
        for parameter in command.params:
            for option in parameter.opts:
                if option.startswith("--") and option != "--version":
                    assert re.search(rf"{option}\b(?!-)", MANUAL), f"{name} {option}"
            for variable in variables_of(parameter):
                assert f"`{variable}`" in MANUAL, variable


# --------------------------------------------------------------------- the client protocol


def test_protocol_commands_are_documented():
    text = (DOCS / "reference/protocol.md").read_text() + (
        DOCS / "reference/commands.md"
    ).read_text()
    for command in COMMANDS:
        assert f"`{command.decode()}" in text, command


def test_error_codes_have_their_exceptions():
    errors = [
        UNKNOWN,
        NOT_EXECUTED,
        READ_UNAVAILABLE,
        *[encode_outcome(each, 2) for each in Refusal],
    ]
    text = (DOCS / "reference/protocol.md").read_text()
    for error in errors:
        code = error.decode().removeprefix("-").split()[0]
        row = table_row(code, text)
        # The Clerk waits after WINDOW, which never ends a call by itself.
        assert f"`{exception_of(code).__name__}`" in row or code == "WINDOW", code


def test_status_fields_are_documented():
    text = (DOCS / "reference/protocol.md").read_text()
    for struct in (NodeStatus, MemberStatus, LinkStatus, SnapshotProgress, ArchiveStatus):
        for field in struct.__struct_fields__:
            assert f"`{field}`" in text, field


# --------------------------------------------------------------------- limits


def shown(name, value):
    """Returns a limit's default as the manual writes it."""
    if name.endswith(("_bytes", "_state")):
        for unit, size in (("MiB", 2**20), ("KiB", 2**10)):
            if value >= size:
                return f"{value // size:,} {unit}"
    for suffix, per_second in (("_us", 1_000_000), ("_ms", 1000)):
        if name.endswith(suffix):
            seconds = value / per_second
            return f"{seconds:,.0f} s" if seconds >= 1 else f"{seconds * 1000:g} ms"
    return f"{value:,}"


def limit_sections():
    """Returns the import path and the text of each section of the manual about limits."""
    return re.findall(
        r"^### \w+\n\n`(quorate[\w.]+)`:(.*?)(?=^#|\Z)", MANUAL, re.MULTILINE | re.DOTALL
    )


@pytest.mark.parametrize(
    ("path", "section"), limit_sections(), ids=[p for p, _ in limit_sections()]
)
def test_limits_have_their_defaults(path, section):
    module, name = path.rsplit(".", 1)
    limits = getattr(importlib.import_module(module), name)()
    for field in limits.__struct_fields__:
        value = getattr(limits, field)
        if isinstance(value, int) and not isinstance(value, bool):
            assert f"| {shown(field, value)} |" in table_row(field, section), field


def test_manual_has_all_classes_of_limits():
    names = {path.rsplit(".", 1)[1] for path, _ in limit_sections()}
    assert names == {
        "ClerkSettings",
        "LargeRequestLimits",
        "NodeLimits",
        "ReplicaLimits",
        "ReplyLimits",
        "RequestLimits",
        "SessionLimits",
        "Settings",
        "SnapshotSettings",
    }


# --------------------------------------------------------------------- names and formats


@pytest.mark.parametrize("package", ["quorate", "quorate.checker", "quorate.checker.lines"])
def test_public_names_are_documented(package):
    module = importlib.import_module(package)
    for name in module.__all__:
        assert hasattr(module, name)
        assert re.search(rf"`[^`\n]*\b{name}\b[^`\n]*`", MANUAL), name


def test_example_record_is_exact():
    batch = encode_batch(
        (Submission(2, 0, 1, (msgspec.msgpack.encode(Put(b"k", b"a")),), owner=1),)
    )
    entry = Entry(index=3, term=1, time_ms=1200, kind=EntryKind.DATA, data=batch)
    record = encode_record(WriteRecord(term=1, voted_for=NodeId(1), entries=(entry,)))
    text = " ".join((DOCS / "internals/files.md").read_text().split())
    assert f"```text {record.hex(' ')} ```" in text


def test_changelog_has_current_version():
    assert version("quorate") == PROJECT["version"]
    assert f"\n## {PROJECT['version']}" in PAGES[ROOT / "CHANGELOG.md"]


# --------------------------------------------------------------------- the checkout


def project_files() -> Iterator[Path]:
    """Returns the files of the project, also where there is no git."""
    for folder in (".ci", "benchmarks", "deploy", "docs", "scripts", "src", "tests"):
        for path in (ROOT / folder).rglob("*"):
            is_generated = {"__pycache__", "quorate.egg-info"} & set(path.parts)
            if path.is_file() and path.suffix != ".so" and not is_generated:
                yield path
    for path in ROOT.iterdir():
        if path.is_file() and not path.name.startswith((".coverage", ".git")):
            yield path


def test_files_name_no_machine_or_registry():
    machine = re.compile(r"(?<![\w.-])/(?:root|home|Users|work|opt)/\w")
    registry = re.compile(
        r"(?:index|find)-(?:url|links)|https?://[^\s)]*(?:pypi|/simple)", re.IGNORECASE
    )
    for path in project_files():
        text = path.read_text(errors="replace")
        for pattern in (machine, registry):
            found = pattern.search(text)
            assert found is None, f"{path.relative_to(ROOT)}: {found[0]}"


def test_dependencies_are_pinned():
    pins = dict(
        line.split("#")[0].strip().lower().replace("_", "-").split("==")
        for line in (ROOT / "constraints.txt").read_text().splitlines()
        if line and not line.startswith("#")
    )
    extras = PROJECT["optional-dependencies"]
    for requirement in [*PROJECT["dependencies"], *extras["test"], *extras["dev"]]:
        if requirement != "quorate[test]":
            assert re.split(r"[<>=!~ ]", requirement)[0] in pins
