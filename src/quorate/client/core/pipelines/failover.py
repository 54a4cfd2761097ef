"""Keeps a link to some node of the cluster, and tries the others until a deadline."""

import random

from quorate.client.core.backoff import Backoff
from quorate.client.core.causes import IS_REDIS, advice_on
from quorate.client.core.cluster_pin import HAS_NO_DATA, ClusterPin, ClusterSearch
from quorate.client.core.errors import NotExecutedError, is_busy
from quorate.client.core.pipelines.known_cluster import KnownCluster
from quorate.client.core.pipelines.steps import (
    Exchange,
    OpenLink,
    Pause,
    Step,
    StepResult,
    Steps,
    Words,
)
from quorate.client.core.server_list import addresses_in
from quorate.protocol.levels import Since
from quorate.wire.cluster_identity import (
    IDENTITY_COMMAND,
    is_of_earlier_release,
    parse_identity_reply,
)

MIN_PAUSE_US = 5_000
MAX_PAUSE_US = 250_000
MEMBERS_INTERVAL_US = 5_000_000
"""How often the members are asked for while calls are made."""
CANCELLED_TIMEOUT_US = 10_000_000
"""How long a cancelled pop may keep trying to learn its outcome and to put its element back."""

_TOO_OLD = (
    f"this client needs a Quorate cluster of level {Since.BATCH_SESSIONS} or later: upgrade all "
    "nodes, and run `quorate member raise-level`"
)


class NoRouteError(Exception):
    """No node serves the call. The text describes the last attempt.

    Attributes:
        refusal: the reason, if trying again would not help.
    """

    def __init__(self, text: str, refusal: Exception | None = None) -> None:
        super().__init__(text)
        self.refusal = refusal


class Failover:
    """Chooses the node for one connection, and replaces the node when it fails.

    Args:
        cluster: the source of the addresses.
        timeout_us: how long attempts may keep failing; None for no limit.
        rng: the source of the jitter between attempts.
        pin: the pin shared with the client's other connections; by default a new one.

    Attributes:
        now: the time of the last step.
        outages: holds the warnings that the driver has to log.
        generation: the pin's generation at the time of the current or last link.
        user: the name by which the last node knew this connection.
        settings: commands that each new link begins with, by name; `auth` is sent first.
        timeout_us: the present timeout.
        deadline: when the search for a node ends, if that is before the timeout.
    """

    def __init__(
        self,
        cluster: KnownCluster,
        timeout_us: int | None,
        rng: random.Random,
        pin: ClusterPin | None = None,
    ) -> None:
        self.now = 0
        self.outages = cluster.outages
        self.generation = 0
        self.user = b""
        self.settings: dict[str, Words] = {}
        self.deadline: int | None = None
        self._cancelled_at: int | None = None
        self._cluster = cluster
        self._pin = pin or ClusterPin()
        self._search = ClusterSearch(self._pin, cluster.given)
        self._reports_identity = True  # false if the node is of an earlier release
        self.timeout_us = timeout_us
        self._rng = rng
        self._backoff = Backoff(minimum_us=MIN_PAUSE_US, maximum_us=MAX_PAUSE_US, rng=rng)
        self._address: str | None = None
        self._progress_at = 0
        self._asked_at = 0

    def for_second_link(self) -> "Failover":
        """Returns a `Failover` with the same cluster, timeout and settings."""
        second = Failover(self._cluster, self.timeout_us, self._rng, self._pin)
        second.settings = dict(self.settings)
        return second

    def cancel(self, now: int) -> None:
        """Notes that the caller no longer waits, until the next call begins."""
        self._cancelled_at = now

    @property
    def is_cancelled(self) -> bool:
        return self._cancelled_at is not None

    def unlink(self) -> None:
        """Makes the next command use a new link."""
        self._address = None

    def begin(self, now: int, *, is_linked: bool) -> None:
        """Begins a call."""
        self.now = self._progress_at = now
        self._cancelled_at = None
        self._backoff.reset()
        self._search.resume(now)
        if not is_linked:
            self.unlink()

    def note_progress(self) -> None:
        """Restarts the timeout, so that a long pipeline does not time out while it progresses."""
        self.outages.note_served(self.now)
        self._progress_at = self.now
        self._backoff.reset()

    def note_write(self) -> None:
        """Notes that the cluster has answered a write, which proves that it serves."""
        self._pin.served_at = self.now
        self.note_progress()

    def exchange(self, commands: list[Words]) -> Steps[StepResult]:
        """Sends commands once, over the link that `link` has just found."""
        return self._step(Exchange(commands))

    def link(self) -> Steps[None]:
        """Finds a node if there is no link, or raises `NoRouteError`."""
        if self._address is not None and self.now - self._asked_at > MEMBERS_INTERVAL_US:
            yield from self._greet(self._address, [])
        while self._address is None or self.generation != self._pin.generation:
            yield from self._connect()

    def move_on(self, cause: object) -> Steps[None]:
        """Leaves the present node, and pauses.

        Raises:
            NoRouteError: the timeout has passed.
        """
        if self._address is not None:
            self._cluster.avoid(self._address)
            self._search.note_failure(self._address, self.now)
            self.outages.note_failure(self._address, cause, self.now)
        self._address = None
        if (error := self._search.take_error(self._cluster.addresses(), self.now)) is not None:
            raise NoRouteError(str(error), error)
        self._check_time(cause)
        yield from self._step(Pause(self._backoff.next_us()))

    def _check_time(self, cause: object, refusal: Exception | None = None) -> None:
        """Raises `NoRouteError` if the time is up; otherwise warns of a long wait."""
        if self.timeout_us is not None and self.now - self._progress_at >= self.timeout_us:
            text = f"no node has served for {self.timeout_us / 1e6:g} s; last: {cause}"
            raise NoRouteError(text, refusal)
        cancelled_at = self._cancelled_at
        deadline = self.deadline if cancelled_at is None else cancelled_at + CANCELLED_TIMEOUT_US
        if deadline is not None and self.now >= deadline:
            raise NoRouteError(f"no node has served in time; last: {cause}", refusal)
        if refusal is None and cancelled_at is None:
            addresses = self._cluster.addresses()
            self.outages.check(addresses, waiting_since=self._progress_at, now=self.now)

    def _step(self, step: Step) -> Steps[StepResult]:
        result = yield step
        self.now = result.now
        if result.busy_at:  # the wait for a long command is no part of an outage
            self._progress_at = result.busy_at
        return result

    def _connect(self) -> Steps[None]:
        """Tries each address once."""
        refusal = failure = None
        settings = [self.settings[name] for name in sorted(self.settings)]
        addresses = self._cluster.addresses()
        for address in addresses:
            if failure is not None:
                self._check_time(failure, refusal)
            result = yield from self._step(OpenLink(address))
            if result.failure is None:
                self._reports_identity = True
                result = yield from self._greet(address, settings)
            failure = result.failure
            if failure is None:
                return
            self._cluster.avoid(address)
            self.outages.note_failure(address, failure, self.now)
            if result.is_refusal:
                # Another program may listen at a learned address, as seen from here.
                if not is_busy(failure) and address in self._cluster.given:
                    refusal = failure
            else:
                self._search.note_failure(address, self.now)
                if (error := self._search.take_error(addresses, self.now)) is not None:
                    raise NoRouteError(str(error), error)
        if refusal is not None:
            raise NoRouteError(str(refusal), refusal)
        yield from self.move_on(failure)

    def _greet(self, address: str, settings: list[Words]) -> Steps[StepResult]:
        """Learns the members from a node, and uses it unless the result has a failure."""
        self._address = None
        query = [[IDENTITY_COMMAND]] if self._reports_identity else []
        result = yield from self._step(Exchange([*settings, [b"QUORATE.CLUSTER"], *query]))
        if result.failure is None:
            self._learn(address, result)
        if str(result.failure) == _TOO_OLD and not self._reports_identity:
            yield from self._recognize_redis(address, result)
        if result.failure is None:
            self._address, self._asked_at = address, self.now
        else:
            self._cluster.avoid(address)
        return result

    def _recognize_redis(self, address: str, greeting: StepResult) -> Steps[None]:
        """Corrects the failure of a greeting if the server lacks a command of every release."""
        result = yield from self._step(Exchange([[b"QUORATE.LEADER"]]))
        if any("unknown command" in str(reply) for reply in result.replies):
            advice = advice_on({address: IS_REDIS})
            greeting.failure = NotExecutedError(f"{address}: {IS_REDIS}. {advice}")

    def _learn(self, address: str, greeting: StepResult) -> None:
        """Sets the failure of a greeting unless its node serves this client's cluster."""
        replies = greeting.replies
        identity = replies.pop() if self._reports_identity else replies[-1]
        if isinstance(identity, Exception) and is_of_earlier_release(identity):
            self._reports_identity, identity = False, replies[-1]
        self._pin.suggest(self._cluster.identity, self._cluster.found_at)
        refusal = next(
            (reply for reply in (*replies, identity) if isinstance(reply, Exception)), None
        )
        is_too_old = "unknown command" in str(refusal)
        if refusal is not None and not (is_too_old and identity is None):  # no data, so no level
            greeting.failure = NotExecutedError(_TOO_OLD) if is_too_old else refusal
            # In a cluster that has served, a node of an earlier level is only behind.
            greeting.is_refusal = self._pin.cluster is None
            return
        objection: str | None = HAS_NO_DATA
        if (answer := parse_identity_reply(identity)) is not None:
            generation = self._pin.generation
            objection = self._search.objection(address, answer, self._cluster.addresses(), self.now)
            if objection is None:
                # If the pin has just moved, here or in another thread, `link` connects again.
                self.generation = generation
                _, self.user, index, *members = replies[-1]
                self._cluster.learn(address, answer.cluster, index, addresses_in(members))
                return
        greeting.failure = NotExecutedError(f"{address}: {objection}")
