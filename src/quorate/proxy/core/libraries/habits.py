"""Learns from a connection's handshake and commands how its client behaves in an outage."""

from typing import Final

from quorate.client.core.pipelines.requests import Words
from quorate.protocol.client_libraries import UNNAMED, UNNAMED_GO_REDIS, guess_library, library_of
from quorate.protocol.command_kinds import NODE_COMMANDS
from quorate.proxy.core.jobs.libraries import JobLibraries
from quorate.proxy.core.jobs.rules import (
    FAIL,
    WAIT,
    WAIT_AS_WORKER,
    ClientTraits,
    JobRules,
    OutagePolicy,
)
from quorate.proxy.core.libraries.handshakes import WITHOUT_DATA

_LIBRARY_HANDSHAKE: Final = frozenset({b"SETINFO", b"MAINT_NOTIFICATIONS"})


class ClientHabits(ClientTraits):
    """What a connection has revealed about its client.

    `is_new` only changes to False, and the other flags only to True.
    """

    def __init__(self, jobs: JobLibraries) -> None:
        super().__init__()
        self.is_library = False
        """Whether the client has sent a library's handshake, even if a node has rejected it."""
        self.is_worker = False
        self.policy: OutagePolicy = FAIL
        """What an outage does to the current command. It is never `WAIT_AS_WORKER`."""
        self._jobs = jobs
        self._holds_job_of: JobRules | None = None

    def announce(self, name: bytes, version: bytes, client_name: bytes) -> None:
        """Notes the connection's names after one of them has changed."""
        library = library_of(name, version, client_name)
        if library is not UNNAMED or self.library is not UNNAMED_GO_REDIS:
            self.library = library

    def observe(self, name: bytes, command: Words, *, follows_write: bool) -> None:
        """Notes the next command, by its name in upper case. For a worker, call `wait_if_safe`.

        Args:
            follows_write: whether the command follows a write in its pipeline. Only a worker's
                command may make that write wait beyond its deadline.
        """
        if name in NODE_COMMANDS:
            self.library = guess_library(self.library, command[0])
            is_handshake = (
                name == b"CLIENT" and len(command) > 1 and command[1].upper() in _LIBRARY_HANDSHAKE
            )
            self.is_library |= is_handshake or self.library is not UNNAMED
            self.began_with_ping |= self.is_new and name == b"PING"
        elif self.is_new and name not in WITHOUT_DATA:
            self.is_new = False
        policy = FAIL
        for rules in self._jobs.rules_for(name):
            if policy is FAIL and not self.is_worker:
                policy = rules.outage_policy(name, command, self)
            rules.observe(name, command)
        if (policy is WAIT or policy is WAIT_AS_WORKER) and not self._may_be_redis_py(command[0]):
            policy = FAIL
        if policy is WAIT_AS_WORKER:
            self.is_worker = True
        elif name != b"EXEC":  # it has the policy of its last command
            self.policy = FAIL if follows_write and self.policy is not WAIT else policy

    def _may_be_redis_py(self, spelling: bytes) -> bool:
        """Whether the client may use the library of all workers that have to wait.

        It sends its commands in upper case. Versions 5 to 7 have no timeout, so they always wait.
        """
        return spelling.isupper() and (self.library is UNNAMED or self.library.ignores_pushes)

    def keep_deadline(self) -> None:
        """Limits a command that would wait, because a write behind it would wait with it."""
        self.policy = FAIL

    def wait_if_safe(self, *, is_kept_alive: bool) -> None:
        """Lets a worker's command wait, unless its library would time out and resend a write.

        A worker without a name uses redis-py 4 or older, which has no timeout.
        """
        library = self.library
        is_safe = is_kept_alive or not library.may_resend or library is UNNAMED
        self.policy = WAIT if is_safe else FAIL

    def note_take(self, command: Words, reply: object) -> None:
        """Notes the reply to a command that may have taken a job."""
        if (rules := self._jobs.taker_of(command)) is not None:
            self._holds_job_of = None if rules.put_back(command, reply) is None else rules

    def returns_job(self, commands: list[Words], *, follows_failure: bool) -> bool:
        """Whether these writes store a worker's job. Other writes may follow its take first."""
        holder = self._holds_job_of
        if holder is not None and holder.returns_job(
            commands, follows_take=True, follows_failure=follows_failure
        ):
            return True
        return any(
            rules.returns_job(commands, follows_take=False, follows_failure=follows_failure)
            for rules in self._jobs.rules_for(commands[0][0].upper())
        )

    def note_returned_job(self) -> None:
        self._holds_job_of = None
