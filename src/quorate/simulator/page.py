"""Renders the recording of a simulated run as a web page.

The page is a single self-contained file. This module combines the recording with the markup, styles
and scripts in the `assets` directory.
"""

import importlib.resources
import re

import msgspec

from quorate.simulator.recording import (
    RecordedCall,
    RecordedFault,
    RecordedMessage,
    Recording,
    ServerSample,
)

_FIELDS = {
    "states": ServerSample.__struct_fields__,
    "messages": RecordedMessage.__struct_fields__,
    "marks": RecordedFault.__struct_fields__,
    "calls": RecordedCall.__struct_fields__,
}


class _RunPage(msgspec.Struct):
    """The data of the page."""

    title: str
    replay: str
    fields: dict[str, tuple[str, ...]]
    """The names of the columns of each list in the recording, whose rows are arrays."""
    recording: Recording


def render(recording: Recording, *, title: str, replay: str = "") -> str:
    """Returns the page as HTML. `replay` is the command that replays the run, if there is one."""
    data = msgspec.json.encode(_RunPage(title, replay, _FIELDS, recording)).decode()
    # Escape `<`, so that no text in the recording can close the enclosing script element.
    data = data.replace("<", "\\u003c")
    return re.sub(
        r"/\*([\w.]+)\*/",
        lambda found: data if found[1] == "DATA" else _read_asset(found[1]),
        _read_asset("page.html"),
    )


def _read_asset(name: str) -> str:
    return importlib.resources.files(__package__).joinpath("assets", name).read_text("utf-8")
