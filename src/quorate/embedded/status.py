"""The status of an embedded node, in a form that web frameworks can return."""

from typing import TYPE_CHECKING, Any

import msgspec

from quorate.protocol.status import NodeStatus

if TYPE_CHECKING:  # at run time, no class can be both a struct and a dict
    _Attributes = NodeStatus
else:

    class _Attributes:
        pass


class EmbeddedStatus(dict[str, Any], _Attributes):  # type: ignore[misc]
    """Has the attributes of a `NodeStatus`, and is a dict of their values as JSON."""


def embedded_status(status: NodeStatus) -> EmbeddedStatus:
    both = EmbeddedStatus.__new__(EmbeddedStatus)
    both.update(msgspec.json.decode(msgspec.json.encode(status)))
    vars(both).update(msgspec.structs.asdict(status))
    return both
