"""What the core asks of its driver, and what the driver reports."""

from collections.abc import Generator
from typing import Any, TypeVar

import msgspec

Words = list[bytes]


class OpenLink(msgspec.Struct, frozen=True):
    """Replace the link by one to this address: logged in, and with protocol and database chosen."""

    address: str


class Exchange(msgspec.Struct, frozen=True):
    """Send these commands over the link, and read a reply to each."""

    commands: list[Words]


class Listen(msgspec.Struct, frozen=True):
    """Send these commands, and read what has arrived; if nothing has, wait at most this long.

    Only a subscriber asks for this. With `probes`, first ask the node whether it is only busy.
    """

    commands: list[Words]
    timeout_us: int
    probes: bool = False


class Pause(msgspec.Struct, frozen=True):
    duration_us: int


class StepResult(msgspec.Struct):
    """The result of a step.

    Attributes:
        now: the time after the step, in microseconds.
        replies: the replies that have arrived. An error is an exception with the node's text.
        failure: why the link can no longer be used.
        is_refusal: whether the failure is about a login, a certificate or a setting.
        is_sent: whether a part of the commands may have been sent.
        busy_at: when the silent node last confirmed that it is only busy; 0 if it has not.
    """

    now: int = 0
    replies: list[Any] = msgspec.field(default_factory=list)
    failure: Exception | None = None
    is_refusal: bool = False
    is_sent: bool = False
    busy_at: int = 0

    @classmethod
    def interrupted(cls, now: int) -> "StepResult":
        """Returns the result of a step whose caller was interrupted or cancelled."""
        return cls(now, failure=InterruptedError("the call was interrupted"), is_sent=True)


Step = OpenLink | Exchange | Pause
ResultT = TypeVar("ResultT")
Steps = Generator[Step, StepResult, ResultT]
