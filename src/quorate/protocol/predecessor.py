"""The cluster that another was made from, as its origin and the status of its nodes name it."""

from typing import Annotated

import msgspec

Name = Annotated[str, msgspec.Meta(max_length=256)]


class Predecessor(msgspec.Struct, frozen=True):
    """A cluster that another one was restored or recovered from.

    Attributes:
        cluster_id: its id.
        identity: its identity; empty if it had none.
    """

    cluster_id: Name
    identity: Name
