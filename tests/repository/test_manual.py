"""The written pages of the manual: their links, and the names that they must contain."""

import importlib
import inspect
import pkgutil
import re
from pathlib import Path

import msgspec
import pytest

from quorate.client.core.errors import exception_of
from quorate.codec.batch import Refusal, Submission, encode_batch
from quorate.codec.log import WriteRecord, encode_record
from quorate.kv.formats.short_writes import Put
from quorate.node.calls.replies import NOT_EXECUTED, READ_UNAVAILABLE, UNKNOWN, encode_outcome
from quorate.node.settings import NodeSettings
from quorate.raft.configuration import NodeId
from quorate.raft.entry import Entry, EntryKind

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"
PAGES = {
    path: path.read_text()
    for pattern in ("*.md", "tests/README.md", "docs/**/*.md", "deploy/*.md", "examples/**/*.md")
    for path in sorted(ROOT.glob(pattern))
}
LIMITS = PAGES[DOCS / "reference/limits.md"]
MANUAL = "\n".join(text for path, text in PAGES.items() if DOCS in path.parents)


def anchors(text):
    """Returns the anchors of a page's headings, as mkdocs makes them."""
    text = re.sub(r"^```.*?^```", "", text, flags=re.MULTILINE | re.DOTALL)
    for heading in re.findall(r"^#+ (.+)$", text, re.MULTILINE):
        words = re.sub(r"[^\w\s-]", "", heading).strip().lower()
        yield re.sub(r"[-\s]+", "-", words)


@pytest.mark.long
def test_links_lead_somewhere():
    for path, text in PAGES.items():
        for target, anchor in re.findall(r"\]\(([^)#:\s]*)(?:#([\w-]+))?\)", text):
            linked = path.parent / target if target else path
            assert linked.exists(), f"{path.name} links to {target}"
            if anchor:
                assert anchor in anchors(linked.read_text()), f"{path.name}: {target}#{anchor}"


def test_pages_that_the_product_names_exist():
    sources = [
        path for kind in ("py", "lua", "js", "html") for path in ROOT.glob(f"src/**/*.{kind}")
    ]
    for path in filter(Path.is_file, [*sources, *ROOT.glob("deploy/**/*")]):
        text = path.read_text("utf-8", "replace")
        for page, anchor in re.findall(r"(docs/[\w/-]+\.md)(?:#([\w-]+))?", text):
            assert ROOT / page in PAGES, f"{path} names {page}"
            if anchor:
                assert anchor in anchors(PAGES[ROOT / page]), f"{path} names {page}#{anchor}"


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


def test_protocol_page_names_only_commands_that_exist():
    def commands(page):
        return set(re.findall(r"`(QUORATE\.[A-Z]+|ONCE)\b", PAGES[DOCS / "reference" / page]))

    assert commands("protocol.md") <= commands("commands/quorate.md")


def test_error_codes_have_their_exceptions():
    errors = [
        UNKNOWN,
        NOT_EXECUTED,
        READ_UNAVAILABLE,
        *[encode_outcome(each, 2) for each in Refusal],
    ]
    text = (DOCS / "reference/errors.md").read_text()
    for error in errors:
        code = error.decode().removeprefix("-").split()[0]
        [row] = re.findall(rf"^\| `{code}`.*", text, re.MULTILINE)
        # The Clerk waits after WINDOW, which never ends a call by itself.
        assert f"`{exception_of(code).__name__}`" in row or code == "WINDOW", code


def test_limits_page_has_all_settings_classes():
    paths = re.findall(r"`(quorate[\w.]+(?:Limits|Settings))`", LIMITS)
    classes = [pkgutil.resolve_name(path) for path in paths]
    for settings in classes:
        described = re.findall(r"^    (\w+): ", inspect.getdoc(settings), re.MULTILINE)
        assert set(described) == set(settings.__struct_fields__), settings
    assert {settings.__name__ for settings in classes} == {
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


def test_limits_page_has_the_defaults():
    node, sessions = NodeSettings().limits, NodeSettings().sessions
    rows = [
        f"a key | {node.max_key_bytes >> 10} KiB",
        f"a value in a command | {node.max_large_value_bytes >> 20} MiB",
        f"a request or transaction | {node.large_request.max_request_bytes >> 20} MiB",
        f"its arguments | {node.max_arguments:,} ",
        f"memory of a transaction | {node.transaction_bytes >> 20} MiB",
        f"node commands in a transaction | {node.transaction_local_commands},",
        f"the command timeout | {node.command_timeout_us / 1e6:g} s",
        f"clients of a node | {node.max_connections:,} ",
        f"a client | {node.connection_pending:,}, or {node.connection_pending_bytes >> 20} MiB",
        f"unread replies of a client | {node.connection_output_bytes >> 20} MiB",
        f"buffers of a node | {node.node_incomplete_bytes >> 20} MiB",
        f"buffers of a node | {node.node_pending_bytes >> 20} MiB",
        f"buffers of a node | {node.node_output_bytes >> 20} MiB",
        f"writes of a session | {sessions.window:,}, or {sessions.reply_bytes >> 20} MiB",
        f"idle time of a session | {sessions.ttl_ms // 60_000} min",
        f"sessions of a cluster | {sessions.client_sessions:,} ",
    ]
    assert [row for row in rows if row not in LIMITS] == []


@pytest.mark.long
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
