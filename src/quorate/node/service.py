"""What a node replicates: the key/value table, or a state machine of a program."""

from collections.abc import Callable
from typing import Any

import msgspec

from quorate.kv.machine import KeyValueMachine
from quorate.node.requests.own_session import EncodeReply
from quorate.node.requests.results import encode_write_reply
from quorate.replica.state_machine import StateMachine


class Service(msgspec.Struct, frozen=True):
    """What a node replicates.

    Clients on the network speak of the key/value table. Requests for other state machines come from
    this process, by `Gateway.add_request`.

    Attributes:
        new_machine: makes an empty state machine.
        encode_reply: turns a reply of the machine into one for the client.
    """

    new_machine: Callable[[], StateMachine[Any, Any]]
    encode_reply: EncodeReply


TABLE = Service(KeyValueMachine, encode_write_reply)
"""The key/value table."""
