"""Identifies a cluster that this one was restored or recovered from, in origins and statuses."""

from typing import Annotated

import msgspec

Name = Annotated[str, msgspec.Meta(max_length=256)]


class Predecessor(msgspec.Struct, frozen=True):
    """A cluster that another one was restored or recovered from."""

    cluster_id: Name
    """The earlier cluster's id."""
    identity: Name
    """The earlier cluster's identity; empty if it had none."""
