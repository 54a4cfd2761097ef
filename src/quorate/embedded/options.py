"""The optional keywords of the nodes. `quorate.server.life.embedded_config` explains them."""

from collections.abc import Sequence
from typing import TypedDict

from quorate.node.settings import NodeSettings
from quorate.runtime.tls_settings import TlsSettings


class AdminOptions(TypedDict, total=False):
    """The port for operators, and the way into a running cluster."""

    admin: str | None
    join: Sequence[str]
    admin_password: str | None
    insecure: bool


class NodeOptions(AdminOptions, total=False):
    """All optional keywords of a node."""

    cluster: str
    settings: NodeSettings | None
    tls: TlsSettings | None
