"""`Predecessor` identifies an earlier cluster from which a cluster was restored or recovered.

It appears in a node's status, and in the record of how a cluster was created (`codec.origin`).
"""

from typing import Annotated

import msgspec

Name = Annotated[str, msgspec.Meta(max_length=256)]


class Predecessor(msgspec.Struct, frozen=True):
    """A cluster that another one was restored or recovered from."""

    cluster_id: Name
    """The earlier cluster's id."""
    identity: Name
    """The earlier cluster's identity; empty if it had none."""


# Several modules decode this class, so analyse it under this module's import lock.
msgspec.msgpack.Decoder(Predecessor)
