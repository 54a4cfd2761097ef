"""Decides how long a client's commands may wait for the cluster.

A client that times out or is disconnected may resend everything that it was waiting for: a command,
a transaction or a whole pipeline. This module calls all three the client's *pipeline*. What the
proxy may do depends on whether a resend would be harmless:

* **Before the pipeline's first write**, a resend is harmless. The proxy may answer with an error,
  keep waiting or disconnect.
* **Once a write was executed or is in doubt**, a resend is a duplicate. The proxy then answers the
  whole pipeline before the client's timeout, and does not disconnect first. Libraries do not retry
  after the proxy's errors. `resends` handles those that do, and clients that time out first.

A pipeline's end is not marked on the wire. The proxy treats input as a new pipeline if it has
already sent the replies to all earlier input.
"""

from typing import Final, NamedTuple

from quorate.client.core.engine.route import Profile
from quorate.client.core.pipelines.replies import RawReply
from quorate.client.core.pipelines.requests import FEW_SCRIPTS, MANY_SCRIPTS, Words
from quorate.client.core.pipelines.waiting import BlockingCommand, blocking_command
from quorate.node.calls.replies import NOT_EXECUTED, READ_UNAVAILABLE, UNKNOWN
from quorate.protocol.client_libraries import DEFAULT_TIMEOUT_US, LONG_PIPELINE_US, UNNAMED
from quorate.proxy.core.jobs.rules import WAIT, OutagePolicy
from quorate.proxy.core.libraries.checks import EarlyChecks
from quorate.proxy.core.libraries.habits import ClientHabits
from quorate.proxy.core.libraries.resends import FirstWrites
from quorate.proxy.core.links.execution import Exchange, Pause
from quorate.proxy.core.links.shared import ProxyHost
from quorate.proxy.core.stream.input import ClientInput
from quorate.wire.resp_reply import encode_error

REJECTION_US = 10
"""The time reserved for rejecting each unanswered command.

An idle machine needs a tenth of this. Executing a command takes about as long as the reserve, so
few pipelines fail that could have finished.
"""
REJECTED_BYTES_PER_US = 200
LAST_START_US = 250_000
"""A long pipeline starts no request this close to its deadline, where it would get `UNKNOWN`."""
EMPTY_REPLY_US = 200_000
"""A blocking command needs this long after its own timeout to report that it has found nothing."""
TIMEOUT_SPREAD_US = 3_000_000
"""A client that times out has disconnected this long after the proxy's timeout.

`DEFAULT_TIMEOUT_US` also stands for libraries that wait 5 s, and a busy client is later still.
"""
MAX_RETURNED_JOBS = 100
"""A rejected pipeline still executes this many writes that return jobs: one for each queue."""

_LONG_TIMEOUT_US: Final = DEFAULT_TIMEOUT_US * MANY_SCRIPTS // FEW_SCRIPTS
_SHORTEST_COMMAND_BYTES = 14
_LONG_PIPELINE_COMMANDS = 64
_WRITE_BUFFER_BYTES = 4096  # go-redis sends multiples of this until a pipeline's last bytes
_LARGE_READ_BYTES = 64 * 1024  # the operating system may split larger writes anywhere
_FULL_BUFFER_PAUSE_US = 50_000
_PARTIAL_BUFFER_PAUSE_US = 2_000
_FINAL_PAUSE_US = 1_000_000


class Rejection(NamedTuple):
    """The errors for the commands that are left when a pipeline fails."""

    for_write: bytes
    for_read: bytes
    reason: str
    """One of `counters.REASONS`."""


def _exceeding(option: str, reason: str) -> Rejection:
    text = f"the pipeline has exceeded the proxy's {option}"
    return Rejection(encode_error("NOTEXECUTED", text), encode_error("UNAVAILABLE", text), reason)


OUTAGE: Final = Rejection(NOT_EXECUTED, READ_UNAVAILABLE, "outage")
RESENT: Final = Rejection(UNKNOWN, READ_UNAVAILABLE, "resend")
OUT_OF_TIME: Final = _exceeding("--timeout", "pipeline")
OUT_OF_MEMORY: Final = _exceeding("--max-buffer-bytes", "memory")


class Pipeline:
    """The commands that one client is waiting for, and their deadlines.

    `has_written`, `has_early_data` and `rejection` are set at most once, until `begin` starts the
    next pipeline.

    Args:
        timeout_us: the proxy's `--timeout`, which overrides what is known about the client.
    """

    def __init__(self, timeout_us: int | None, habits: ClientHabits, source: ClientInput) -> None:
        self._fixed_timeout_us = timeout_us
        self._habits = habits
        self._input = source
        self.begin(source.received_at)

    def begin(self, now: int) -> None:
        self.began_at = now
        self.waiting_since = now
        """When the client's timeout last restarted, if it restarts at each reply."""
        self.has_written = False
        """Whether a write was executed or is in doubt."""
        self.first_writes: FirstWrites | None = None
        """Set while the client may still time out and resend them."""
        self.has_early_data = False
        """Whether a command on data has arrived before the handshake was answered."""
        self.rejection: Rejection | None = None
        """Set if all remaining commands fail without being sent, unless they return a job."""
        self.defers_messages = False
        """Whether an outage has caused the rejection, so that messages are published later."""
        self.is_examined = False
        """Whether its first read has looked for a resend among the commands behind it."""
        self._returned_jobs = 0
        self._early_checks: EarlyChecks | None = None
        self._received_bytes = 0  # counted only for a library that times whole pipelines
        self._unanswered = 0  # an upper bound for the number of commands, for such a library

    @property
    def timeout_us(self) -> int:
        """How long a command may wait for the cluster; 0 for no limit."""
        if self._fixed_timeout_us is not None:
            return self._fixed_timeout_us
        return 0 if self._habits.policy is WAIT else self._habits.library.timeout_us

    @property
    def may_wait_long(self) -> bool:
        """Whether the client has time for a run of `MANY_SCRIPTS` that suddenly become slow."""
        if timeout_us := self.timeout_us:
            return timeout_us >= _LONG_TIMEOUT_US
        return not self._habits.library.may_resend  # its application may have set a timeout

    @property
    def is_timed_as_whole(self) -> bool:
        return self._habits.library.times_whole_pipeline and self.timeout_us > 0

    @property
    def is_rejected(self) -> bool:
        return self.rejection is not None

    @property
    def may_time_out(self) -> bool:
        """Whether the client may give up if the proxy stops reading, by its own settings."""
        library = self._habits.library
        return library.may_resend or library.times_sending or self.timeout_us > 0

    @property
    def resends_if_stalled(self) -> bool:
        """Whether the client is known to time out while it sends, and to send everything again.

        A keepalive does not help there, so this also applies to workers.
        """
        library, fixed_us = self._habits.library, self._fixed_timeout_us
        has_timeout = (library.timeout_us if fixed_us is None else fixed_us) > 0
        return has_timeout and library.may_resend and self._habits.is_library

    def note_write(self) -> None:
        self.has_written = True

    def returns_job(self, commands: list[Words]) -> bool:
        """Whether these writes must be executed even after a timeout."""
        has_failed = self.rejection is not None
        is_allowed = not has_failed or self._returned_jobs < MAX_RETURNED_JOBS
        return is_allowed and self._habits.returns_job(commands, follows_failure=has_failed)

    def begin_write(self, commands: list[Words]) -> bool:
        """Like `returns_job`, for writes that are sent now."""
        if returns_job := self.returns_job(commands):
            self._returned_jobs += 1
            self._habits.note_returned_job()
        return returns_job

    def note_examined(self) -> None:
        self.is_examined = True

    def note_first_writes(self, writes: FirstWrites) -> None:
        self.first_writes = writes

    def forget_writes(self, writes: FirstWrites) -> None:
        if self.first_writes is writes:
            self.first_writes = None

    def note_resend(self) -> None:
        """Fails the pipeline. Any of its writes may have been executed in the first copy."""
        self.has_written, self.rejection = True, RESENT

    def note_early_data(self) -> None:
        """Starts the timeout of the command on data. The handshake's replies do not restart it."""
        self.restart_timeout(self._input.arrived_at)
        self.has_early_data = True

    def reject(self, rejection: Rejection | None = None) -> None:
        """Fails the remaining commands, by default because the client's time is up."""
        if self.rejection is None:
            self.rejection = rejection or (OUT_OF_TIME if self.is_timed_as_whole else OUTAGE)

    def reject_for_outage(self) -> None:
        self.defers_messages |= self.rejection is None
        self.reject()

    def reject_even_jobs(self) -> None:
        """Like `reject`, but no later write is executed, not even a returned job or a message."""
        self.reject()
        self._returned_jobs, self.defers_messages = MAX_RETURNED_JOBS, False

    def keep_early_checks(self, checks: EarlyChecks) -> None:
        self._early_checks = checks

    def take_early_check(self, profile: Profile, command: Words) -> RawReply | None:
        """Returns a check's reply if it has arrived early. Any other check drops those replies."""
        reply = None if self._early_checks is None else self._early_checks.take(profile, command)
        if reply is None:
            self._early_checks = None
        return reply

    def note_input(self, data: bytes) -> None:
        if self._habits.library.times_whole_pipeline:
            self._received_bytes += len(data)
            self._unanswered += data.count(b"\r\n*")

    def note_replies(self, count: int) -> None:
        if self._unanswered:
            self._unanswered = max(0, self._unanswered - count)

    def restart_timeout(self, at: int) -> None:
        if at > self.waiting_since and not (self.has_early_data and self._habits.is_new):
            self.waiting_since = at

    # ------------------------------------------------------------------ deadlines

    def deadline(self, *, is_write: bool) -> int | None:
        """Returns when a request has to fail; None for never."""
        if self.is_rejected:
            return 0
        if not (timeout_us := self.timeout_us):
            return None
        if self._habits.library.times_whole_pipeline and (is_write or self.has_written):
            unparsed_bytes = self._input.unparsed_bytes
            most = self._input.waiting + unparsed_bytes // _SHORTEST_COMMAND_BYTES
            rest_us = REJECTION_US * min(self._unanswered, most)
            rest_us += unparsed_bytes // REJECTED_BYTES_PER_US
            return self.began_at + timeout_us - rest_us
        return self.waiting_since + timeout_us

    def deadline_if_written(self) -> int | None:
        """Returns the deadline of a request that should wait as long as that is harmless."""
        is_limited = self.has_written or self.has_early_data or self.is_rejected
        return self.deadline(is_write=False) if is_limited else None

    def take_deadline(self, take: Words) -> int | None:
        """Returns when the library stops listening for a take, if it does not disconnect then.

        Such a library times each command from its sending. If a blocking command's own timeout is
        the longer one, the application must have raised the library's, or turned it off.
        """
        library, sent_at = self._habits.library, self._input.arrived_at
        if not (listens_us := library.listens_us):
            return None
        if self._fixed_timeout_us is not None:
            listens_us = self._fixed_timeout_us
        if (blocking := blocking_command(take)) is not None:
            if not (own_us := blocking.timeout_us):
                return None
            if library.blocking_margin_us is not None:
                return sent_at + own_us + library.blocking_margin_us
            if listens_us and (own_us >= listens_us or self._fixed_timeout_us is not None):
                listens_us += own_us
        return sent_at + listens_us if listens_us else None

    def blocking_deadline(self, command: BlockingCommand) -> int | None:
        """Returns the deadline for a blocking command.

        Usually there is no deadline, so an outage looks like an empty queue. If the client gives
        up, it disconnects, and anything taken for it is put back. Many libraries do not add the
        command's timeout to their own. But if the command's timeout is the longer of the two, the
        application must have raised the library's timeout.
        """
        library, deadline = self._habits.library, self.deadline(is_write=False)
        if self.is_rejected or (self.has_written and library.times_whole_pipeline):
            return deadline
        if library.listens_us and not command.is_read:
            return self.take_deadline(command.words)
        if deadline is None or not (own_timeout_us := command.timeout_us):
            return None
        fits = own_timeout_us + EMPTY_REPLY_US <= self.timeout_us
        if self._fixed_timeout_us is not None:
            return deadline if self.has_written and fits else deadline + own_timeout_us
        if self.has_written or library.times_blocking or library.listens_us:
            return deadline if fits else deadline + own_timeout_us
        if self._habits.policy is OutagePolicy.FAIL_EVEN_IF_BLOCKING:
            return deadline + own_timeout_us
        return None

    def safe_time_for(self, take: BlockingCommand, now: int) -> int:
        """Returns when to send the reply to a blocking take, which is usually now.

        After an outage, a short take may end just as its client times out and disconnects. The
        proxy could not tell whether that client has read the element. So the reply waits until the
        client has either left, or proved that it waits longer.
        """
        library, own_us = self._habits.library, take.timeout_us
        waited_us = now - self.waiting_since
        if not own_us or waited_us <= own_us + EMPTY_REPLY_US or self.has_written:
            return now
        if library is UNNAMED or self._habits.is_worker:
            return now
        if library.listens_us or library.closes_late:  # it would stay connected without reading
            return now
        usual_us = library.timeout_us
        if library.blocking_extra_us:
            usual_us = own_us + library.blocking_extra_us
        for timeout_us in sorted([usual_us, self._fixed_timeout_us or 0]):
            if 0 < timeout_us <= waited_us:
                waited_us = max(waited_us, timeout_us + TIMEOUT_SPREAD_US)
        return self.waiting_since + waited_us

    def is_out_of_time(self, now: int, *, is_write: bool) -> bool:
        """Whether a pipeline that is timed as a whole must not start another request."""
        if not self.is_timed_as_whole or not (is_write or self.has_written):
            return False
        deadline = self.deadline(is_write=True) or 0
        return now >= deadline - min(LAST_START_US, self.timeout_us // 8)

    # ------------------------------------------------------------------ long pipelines

    @property
    def may_be_incomplete(self) -> bool:
        """Whether the client has one timeout for a long pipeline that may still be arriving."""
        if self._unanswered < _LONG_PIPELINE_COMMANDS or self.has_written or self.is_rejected:
            return False
        size = self._received_bytes
        return self.is_timed_as_whole and (
            size >= _LARGE_READ_BYTES or size % _WRITE_BUFFER_BYTES == 0
        )

    @property
    def final_pause_us(self) -> int:
        """The pause in the input that ends a discarded pipeline. It uses up the client's time."""
        if self.is_timed_as_whole:
            return 2 * _FULL_BUFFER_PAUSE_US
        return min(self.timeout_us // 3, _FINAL_PAUSE_US) or _FINAL_PAUSE_US

    def is_suspiciously_long(self, now: int) -> bool:
        """Whether a client without a name has probably timed out, if it times whole pipelines."""
        is_unnamed = self._habits.library is UNNAMED
        return self.has_written and is_unnamed and now - self.began_at > LONG_PIPELINE_US

    def wait_for_rest(self, host: ProxyHost) -> Exchange[None]:
        """Waits until the input pauses.

        A pipeline can be so long that even rejecting it would exceed the timeout. None of it may be
        executed then, so its size must be known before the first write.
        """
        while not self.is_rejected:
            is_full_buffer = self._received_bytes % _WRITE_BUFFER_BYTES == 0
            pause_us = _FULL_BUFFER_PAUSE_US if is_full_buffer else _PARTIAL_BUFFER_PAUSE_US
            if host.now() >= self._input.received_at + pause_us:
                return
            yield Pause(host.now() + _PARTIAL_BUFFER_PAUSE_US)
