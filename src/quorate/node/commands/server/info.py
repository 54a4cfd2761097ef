"""`INFO`: the state of a node in Redis's format, for tools that monitor Redis."""

from quorate.node.commands.context import NodeContext
from quorate.node.monitoring.info import SECTIONS, InfoSection
from quorate.node.parsing.definition import NodeFamily
from quorate.node.traits import Trait
from quorate.protocol.replies import Reply

INFORMATION = NodeFamily("server", "Information")

_LONGEST_NAME = 16
_DEFAULT_SECTIONS = [section for section in SECTIONS if section.is_default]


@INFORMATION.command(
    "INFO [section ...]",
    "loading stale @dangerous",
    "Information on this node.",
    Trait.SHOWS_OWN_WRITES,
)
def info(context: NodeContext, *names: bytes) -> Reply:
    sections = _named_sections(names) if names else _DEFAULT_SECTIONS
    texts = context.node.info_texts  # each is made at most once per turn
    if missing := [section for section in sections if section.title not in texts]:
        sources = context.sources()
        texts.update({section.title: section.describe(sources) for section in missing})
    return "\r\n".join([texts[section.title] for section in sections])


def _named_sections(names: tuple[bytes, ...]) -> list[InfoSection]:
    wanted = {name[:_LONGEST_NAME].lower() for name in names}
    return [section for section in SECTIONS if _is_wanted(section, wanted)]


def _is_wanted(section: InfoSection, wanted: set[bytes]) -> bool:
    if section.is_default and b"default" in wanted:
        return True
    return not wanted.isdisjoint((b"all", b"everything", section.title.lower().encode()))
