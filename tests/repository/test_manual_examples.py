"""The Python examples of each page run as one program, against a real cluster."""

import re
from pathlib import Path

import pytest

import quorate

pytestmark = [pytest.mark.processes, pytest.mark.long]

DOCS = Path(__file__).parents[2] / "docs"
PAGES = {
    "start.md": {"visits": b"1"},
    "develop/changes.md": {"config:colour": b"blue", "revenue": b"30"},
    "develop/clerk.md": {
        "visits": b"1",
        "placed": b"1",
        "greeting": b"hello, world",
        "history": b"order 17;",
    },
    "develop/locks.md": {"report": b"finished", "quorate:locks": None},
    "develop/messages.md": {"revenue": b"30"},
    "develop/transactions.md": {"alice": b"80", "bob": b"20", "balance": b"70"},
}
"""What the examples of each page leave in the cluster."""


@pytest.mark.parametrize("page", PAGES)
def test_examples_run(shared_cluster, page, monkeypatch):
    monkeypatch.setenv("QUORATE_SERVERS", ",".join(shared_cluster.servers))
    program = "".join(re.findall(r"```python\n(.*?)```", (DOCS / page).read_text(), re.DOTALL))
    program = re.sub(
        r"\b700([123])\b", lambda port: str(shared_cluster.port(int(port[1]))), program
    )
    with shared_cluster.redis(1) as store:
        store.flushall()
        names = {}
        exec(program, names)
        for client in names.values():
            if isinstance(client, quorate.Clerk | quorate.Redis):
                client.close()
        assert {key: store.get(key) for key in PAGES[page]} == PAGES[page]
