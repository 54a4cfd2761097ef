"""The interface between the proxy and its knowledge of one job library.

Most rules guess from the traffic, so another application may match them. A wrong guess must do that
bystander no harm:

* Only a known script's SHA-1 may change a command.
* A write is held back as a resend only if it stores the same attempt of the same job.
* A connection counts as a worker's only after a command that no web application sends. A wrong
  guess could duplicate a write: `redis.asyncio` announces the same name as blocking redis-py, but
  resends in spite of keepalives.
* Weaker evidence lets only one idempotent command wait.
"""

import enum
from collections import OrderedDict
from typing import Final, NamedTuple

from quorate.client.core.pipelines.requests import Words
from quorate.protocol.client_libraries import UNNAMED, ClientLibrary


class OutagePolicy(enum.Enum):
    """What happens to a command if the cluster is unavailable for longer than the timeout."""

    FAIL = enum.auto()
    FAIL_EVEN_IF_BLOCKING = enum.auto()
    """The library keeps its connection after a timeout, and would discard a late element."""
    DISCONNECT = enum.auto()
    """The connection is closed if that is harmless. The library retries only after a disconnect."""
    WAIT = enum.auto()
    """This command waits, unless others are pipelined with it. It must be idempotent."""
    WAIT_AS_WORKER = enum.auto()
    """Only a worker sends this command, so all commands of its connection wait from now on."""


FAIL: Final = OutagePolicy.FAIL  # an enum's attributes are slow
WAIT: Final = OutagePolicy.WAIT
WAIT_AS_WORKER: Final = OutagePolicy.WAIT_AS_WORKER


class ResentJob(NamedTuple):
    """A job whose library retries its write after any error."""

    id: bytes
    """It includes the number of the job's attempt."""
    resends: int


class ClientTraits:
    """What the rules may know about the connection that has sent a command."""

    def __init__(self) -> None:
        self.library: ClientLibrary = UNNAMED
        self.is_new = True
        """Whether the connection has not used any data yet."""
        self.began_with_ping = False
        """Whether it has sent a `PING` while it was new."""
        self.last_result = b""
        """The id of the job whose result it has read last."""

    def note_result(self, job_id: bytes) -> None:
        self.last_result = job_id


class JobRules:
    """The rules for one job library. All clients of a proxy share one instance.

    A subclass overrides only what its library needs. In each method, `name` is the command's name
    in upper case. The command has not been validated, so it may lack any of its arguments.

    Args:
        commands: the names of the commands that the rules are asked about.
    """

    def __init__(self, commands: list[bytes]) -> None:
        self.commands = frozenset(commands)

    def outage_policy(self, name: bytes, command: Words, client: ClientTraits) -> OutagePolicy:
        """Judges a command, unless its connection is already known to be a worker's."""
        return FAIL

    def observe(self, name: bytes, command: Words) -> None:
        """Notes what a command reveals about this proxy's workers, after it was judged."""

    def observe_reply(self, name: bytes, command: Words, reply: bytes) -> None:
        """Notes what the encoded reply to a worker's write reveals."""

    def wakes_workers(self, name: bytes, command: Words) -> bool:
        """Whether a write only announces the job before it, so that its repetition is harmless."""
        return False

    def key_of_follow_up(self, commands: list[Words], *, is_worker: bool) -> bytes:
        """Returns a key of these writes if they may use a full cluster's reserve, else b"".

        Such writes finish work that the cluster has already accepted.
        """
        return b""

    def resent_job(self, name: bytes, command: Words) -> ResentJob | None:
        """Returns the job that a write stores under its first key, if the library may resend it."""
        return None

    def returns_job(
        self, commands: list[Words], *, follows_take: bool, follows_failure: bool
    ) -> bool:
        """Whether these writes must be executed even after a timeout.

        They store the only copy of a job, or acknowledge a job that would otherwise run again.
        `follows_take` says that the connection's last take has found a job, not stored since.
        `follows_failure` says that an earlier command of their pipeline has failed.
        """
        return False

    def is_take(self, name: bytes, command: Words) -> bool:
        """Whether a command is a script that only pops a job, which `put_back` can return."""
        return False

    def put_back(self, take: Words, reply: object) -> Words | None:
        """Returns the write that stores a take's job again, or None if it has found no job."""
        return None

    def without_jobs(self, name: bytes, command: Words) -> Words:
        """Returns a call of a known script in a form that finds no jobs, or else the command."""
        return command

    def claims_job(self, name: bytes, command: Words) -> bool:
        """Whether a worker leaves a job to others if a `WATCH` aborts this write."""
        return False

    def may_miss(self, channel: bytes) -> bool:
        """Whether a subscriber is better off missing messages than being disconnected."""
        return False


class RecentIds:
    """A set that forgets its oldest members beyond a limit."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._ids: OrderedDict[bytes, None] = OrderedDict()

    def __contains__(self, member: bytes) -> bool:
        return member in self._ids

    def add(self, member: bytes) -> None:
        self._ids[member] = None
        self._ids.move_to_end(member)
        if len(self._ids) > self._limit:
            self._ids.popitem(last=False)

    def discard(self, member: bytes) -> None:
        self._ids.pop(member, None)
