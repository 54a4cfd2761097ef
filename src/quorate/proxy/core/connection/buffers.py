"""Keeps the buffers of all clients within `--max-buffer-bytes`, without causing a resend.

A client can time out while it is *sending*, and then resends a pipeline whose start was executed.
Backpressure is therefore safe only for some clients:

| the client | the proxy reads |
|---|---|
| has a library that times out and resends | always |
| has unread replies, which it may read only after sending | always |
| is blocked, so that only reading reveals a disconnect | always |
| may time out, or may be a bulk loader that reads while it sends | up to a quarter of the limit |
| waits without a limit, and never resends | up to `BufferLimit.backlog_bytes` |

A client with unread replies has either its commands or their replies buffered, whichever are
smaller.

At the limit, the client with the largest buffers loses the rest of its pipeline. The proxy keeps
reading, discards the commands (`discarding`), and answers them as not executed. A disconnect
causes a resend too, so a client whose pipeline has written is closed only as the last resort.
"""

from typing import Final, Protocol

from quorate.proxy.core.connection.context import ClientContext
from quorate.proxy.core.libraries.deadlines import OUT_OF_MEMORY, Pipeline
from quorate.proxy.core.links.client_links import ClientLinks
from quorate.proxy.core.links.execution import ClientExecution
from quorate.proxy.core.links.shared import ProxyHost
from quorate.proxy.core.stream.input import CHUNK_BYTES, ClientInput
from quorate.proxy.core.stream.output import ClientOutput
from quorate.proxy.core.takes.deliveries import Deliveries
from quorate.wire.resp_limits import MIB

UNCOUNTED_BYTES: Final = 1024
"""A client with empty buffers may send and receive this much before they are counted again."""
DISCARDED_CHUNKS_PER_TURN: Final = 8
STUCK_US: Final = 10_000_000
"""A client that leaves its replies unread this long is no longer spared at others' expense."""


class BufferLimit:
    """The memory that all clients share.

    Invariant: `used_bytes` is the sum of the clients' `ClientBuffers.size`.
    """

    def __init__(self, max_bytes: int) -> None:
        self.max_bytes = max_bytes
        self.backlog_bytes = min(MIB, max_bytes // 16)
        """How much input or output any client may have waiting."""
        self.used_bytes = 0
        self._clients: dict[ClientBuffers, None] = {}

    def add(self, client: ClientBuffers) -> None:
        self._clients[client] = None

    def remove(self, client: ClientBuffers) -> None:
        self._clients.pop(client, None)

    def note_growth(self, size: int) -> None:
        self.used_bytes += size

    def count(self) -> None:
        for client in self._clients:
            client.count()

    def enforce(self) -> None:
        self.count()
        while self.used_bytes > self.max_bytes:
            first = max(self._clients, key=lambda client: (client.is_first_choice, client.claim))
            if not first.is_first_choice and self._will_fit_soon():
                return
            first.free()

    def _will_fit_soon(self) -> bool:
        """Whether a small excess is due to writes in flight, which closing would not even free."""
        in_flight = sum(client.size for client in self._clients if client.is_sending_write)
        return self.used_bytes - self.max_bytes <= min(in_flight, self.backlog_bytes)


class BufferOwner(Protocol):
    def advance(self) -> None: ...

    def warn(self, text: str) -> None: ...

    def close_for_memory(self, why: str) -> None: ...


class ClientBuffers:
    """Counts the memory in one client's parts, and decides whether to read from its socket."""

    def __init__(
        self,
        host: ProxyHost,
        limit: BufferLimit,
        owner: BufferOwner,
        *,
        source: ClientInput,
        context: ClientContext,
        pipeline: Pipeline,
        execution: ClientExecution,
        links: ClientLinks,
        output: ClientOutput,
        deliveries: Deliveries,
    ) -> None:
        self.size = 0
        self._host = host
        self._limit = limit
        self._owner = owner
        self._input = source
        self._context = context
        self._pipeline = pipeline
        self._execution = execution
        self._links = links
        self._output = output
        self._deliveries = deliveries
        self._uncounted_bytes = 0
        self._is_discard_scheduled = False

    @property
    def needs_count(self) -> bool:
        return self.size > 0 or self._uncounted_bytes > UNCOUNTED_BYTES

    @property
    def is_output_full(self) -> bool:
        """Whether the next commands have to wait until the client has read some replies."""
        source, unsent_bytes = self._input, self._output.unsent_bytes
        if unsent_bytes <= self._limit.backlog_bytes:
            return False
        return unsent_bytes > source.unparsed_bytes or source.discarded is not None

    @property
    def claim(self) -> tuple[int, int]:
        """Ranks clients for `free`. Input that backpressure already limits counts last."""
        is_limited = self._input.discarded is None and not self._must_read
        return self.size - is_limited * self._input.unparsed_bytes, self.size

    @property
    def is_sending_write(self) -> bool:
        request = self._execution.request
        return request is not None and request.is_write

    @property
    def is_first_choice(self) -> bool:
        """Whether `free` is worthwhile, and causes no resend that could be avoided."""
        is_large = self.claim[0] > 2 * CHUNK_BYTES
        if is_large and self._is_beyond_help:
            return True
        if self._input.discarded is not None:
            return self._can_discard
        has_written = self._pipeline.has_written or self.is_sending_write
        return is_large and (self._can_discard or not has_written)

    @property
    def _is_beyond_help(self) -> bool:
        active_at = max(self._pipeline.waiting_since, self._input.received_at)
        is_stuck = self._execution.is_idle and self._host.now() - active_at > STUCK_US
        return is_stuck or self._output.unsent_bytes > self._limit.max_bytes

    @property
    def _can_discard(self) -> bool:
        return not self._context.is_muted and (self._has_long_queue or self._input.can_discard)

    @property
    def _has_long_queue(self) -> bool:
        transaction = self._context.transaction
        is_queueing = transaction.is_open and self._input.last_command != b"EXEC"
        return is_queueing and transaction.queue.size > CHUNK_BYTES

    def note_bytes(self, size: int) -> None:
        self._uncounted_bytes += size

    def count(self) -> None:
        size = self._output.count_buffers() + self._input.buffered_bytes
        size += self._context.transaction.size + self._links.count_replies(self._execution.request)
        if self._execution.request is None:  # else its replies include those of the takes
            for take in self._deliveries.current:
                size += len(take.reply)
        self._limit.note_growth(size - self.size)
        self.size, self._uncounted_bytes = size, 0

    def update(self) -> None:
        """Counts the buffers, and enforces the limit."""
        self.count()
        if self._limit.used_bytes > self._limit.max_bytes:
            self._limit.enforce()
        if self._input.discarded is not None and self._input.unparsed_bytes:
            self._discard_soon()

    # ------------------------------------------------------------------ reading

    @property
    def wants_input(self) -> bool:
        limit, source = self._limit, self._input
        if source.unparsed_bytes < limit.backlog_bytes:
            return True
        if source.discarded is not None:  # a pause lasts only until the next chunks are discarded
            return limit.used_bytes < limit.max_bytes - limit.backlog_bytes
        has_room = limit.used_bytes < limit.max_bytes // 4
        return self._must_read or (has_room and self._pipeline.may_time_out)

    @property
    def _must_read(self) -> bool:
        if self._execution.is_idle or self._execution.is_blocked:
            return True
        return self._pipeline.resends_if_stalled and not self._context.is_muted

    # ------------------------------------------------------------------ at the limit

    def free(self) -> None:
        """Frees some of the client's memory, in the least harmful way."""
        source = self._input
        if not self._can_discard:
            self._owner.close_for_memory(
                "--max-buffer-bytes was exceeded, and its buffers are the largest"
            )
            return
        if source.discarded is None:
            self._owner.warn(
                "has exceeded --max-buffer-bytes, so the rest of its pipeline is not executed. "
                "Send shorter pipelines, or raise that limit"
            )
            self._pipeline.reject(OUT_OF_MEMORY)
            source.begin_discarding(self._host.now())
        if self._has_long_queue:
            self._context.transaction.abort()
        elif source.unparsed_bytes:
            source.discard(1)
        else:
            source.discard_partial_command()
        self.count()
        self._discard_soon()

    def _discard_soon(self) -> None:
        if not self._is_discard_scheduled:
            self._is_discard_scheduled = True
            self._host.call_later(0, self._discard)

    def _discard(self) -> None:
        self._is_discard_scheduled = False
        if self._input.discarded is not None:
            self._input.discard(DISCARDED_CHUNKS_PER_TURN)
        self.note_bytes(CHUNK_BYTES)
        self._owner.advance()
