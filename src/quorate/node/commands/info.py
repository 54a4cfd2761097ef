"""`INFO`: the state of a node in Redis's format, for tools that monitor Redis."""

from quorate.node.commands.context import NodeContext
from quorate.node.monitoring.info_sections import SECTIONS, InfoSection
from quorate.node.parsing.definition import NodeFamily
from quorate.protocol.replies import Reply

INFORMATION = NodeFamily("server", "Information")

_LONGEST_NAME = 16


@INFORMATION.command("INFO [section ...]", "loading stale @dangerous", "Information on this node.")
def info(context: NodeContext, *names: bytes) -> Reply:
    wanted = {name[:_LONGEST_NAME].lower() for name in names} or {b"default"}
    return "\r\n".join([_text(context, each) for each in SECTIONS if _is_wanted(each, wanted)])


def _is_wanted(section: InfoSection, wanted: set[bytes]) -> bool:
    if section.is_default and b"default" in wanted:
        return True
    return not wanted.isdisjoint((b"all", b"everything", section.title.lower().encode()))


def _text(context: NodeContext, section: InfoSection) -> str:
    """Returns the text of a section, which is made at most once per turn."""
    texts = context.node.info_texts
    if section.title not in texts:
        texts[section.title] = section.describe(context.sources())
    return texts[section.title]
