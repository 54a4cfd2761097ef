"""A cluster's predecessor, as recorded in the cluster's origin and in the status of its nodes."""

from typing import Annotated

import msgspec

Name = Annotated[str, msgspec.Meta(max_length=256)]


class Predecessor(msgspec.Struct, frozen=True):
    """A cluster that another one was restored or recovered from."""

    cluster_id: Name
    """Its id."""
    identity: Name
    """Its identity; empty if it had none."""
