"""Follows one client's takes until the kernel has accepted their replies, or never will.

`connection.client` reports the end of each execution, and of the connection.
"""

from quorate.client.core.engine.route import Profile
from quorate.client.core.pipelines.requests import LinkRequest, TakeRecord, Words
from quorate.proxy.core.stream.output import ClientOutput
from quorate.proxy.core.takes.kinds import Kinds, without_attempt
from quorate.proxy.core.takes.take import OpenTakes, Take, TakeStage


class Deliveries:
    """Invariant: each of the client's open takes is in `current`, or else is `BUFFERED` here."""

    def __init__(self, output: ClientOutput, takes: OpenTakes, kinds: Kinds) -> None:
        self.current: list[Take] = []
        """The takes of the running execution, which has to end with `reply` or `abandon`."""
        self._buffered: list[tuple[int, Take]] = []  # with the end of its reply in the output
        self._was_waiting = False
        self._output, self._takes, self._kinds = output, takes, kinds
        output.report_to(self._note_accepted)

    def track(self, request: LinkRequest) -> None:
        """Makes the link report each take in a request, and leave its return to the proxy."""
        if self.current:  # a blocking command may find nothing any number of times
            self.current = [each for each in self.current if each.stage != TakeStage.EMPTY]
        records: dict[int, TakeRecord] = {}
        for position, command in enumerate(request.commands):
            if (take := self.new_take(without_attempt(command), request.profile)) is not None:
                records[position] = take
        request.records, request.has_pops = records or None, False

    def new_take(self, command: Words, profile: Profile) -> Take | None:
        """Returns None if the command is no take."""
        if (kind := self._kinds.of(command)) is None:
            return None
        self.current.append(take := self._takes.new(command, kind, profile))
        return take

    @property
    def answered(self) -> list[Take]:
        return [each for each in self.current if each.stage == TakeStage.ANSWERED]

    # ------------------------------------------------------------------ the end of an execution

    def reply(self, replies: list[bytes], *, has_left: bool) -> int:
        """Adds an execution's replies to the output, and returns their size.

        A take is abandoned unless its own reply is among them. An error may have replaced it.

        Args:
            has_left: whether the client has closed its side, so that it may no longer be reading.
        """
        output, answered = self._output, self.answered
        if has_left and any(each.kind.needs_reader for each in answered):
            output.discard_from_now_on()
        elif not (output.is_open or self._was_waiting):
            self.decline()
        elif answered and output.is_open:
            end = output.begin_tracking(replies)
            if len(replies) == 1 and replies[0] is answered[0].reply:  # the usual case
                self._buffer(answered[0], end + len(replies[0]))
            else:
                by_reply = {id(each.reply): each for each in answered}
                for reply in replies:
                    end += len(reply)
                    if (take := by_reply.pop(id(reply), None)) is not None:
                        self._buffer(take, end)
        self.abandon()
        return output.add_replies(replies)

    def _buffer(self, take: Take, end: int) -> None:
        take.buffer()
        self._buffered.append((end, take))

    def decline(self) -> None:
        """Ends an execution whose client does not want the replies."""
        for take in self.answered:
            take.decline()
        self.abandon()

    def abandon(self) -> None:
        """Ends an execution, and returns the jobs whose replies are not in the output."""
        for take in self.current:
            if take.stage < TakeStage.BUFFERED:
                take.abandon()
        self.current = []

    # ------------------------------------------------------------------ the socket

    def _note_accepted(self, accepted_bytes: int) -> None:
        count = 0
        for end, take in self._buffered:
            if end > accepted_bytes:
                break
            take.deliver()
            count += 1
        self._buffered = self._buffered[count:]

    def withdraw_unflushed(self, *, was_waiting: bool) -> None:
        """Keeps the replies that the proxy has held back from a client that has closed its side."""
        self._was_waiting |= was_waiting
        held = [take for end, take in self._buffered if end > self._output.flushed_bytes]
        if held and (was_waiting or any(each.kind.needs_reader for each in held)):
            self._output.withdraw()
            del self._buffered[-len(held) :]
            for take in held:
                take.abandon()

    def note_disconnect(self, *, was_waiting: bool) -> None:
        """Ends the takes whose replies the kernel has not accepted.

        Args:
            was_waiting: whether the client wanted all its replies, also to commands that have yet
                to run. It shows that by staying for 0.9 s, the shortest timeout of any library.
        """
        buffered, self._buffered = self._buffered, []
        self._was_waiting |= was_waiting
        for _, take in buffered:
            if self._was_waiting or take.kind.needs_reader:
                take.abandon()
            else:
                take.decline()
