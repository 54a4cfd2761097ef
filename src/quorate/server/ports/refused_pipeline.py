"""The rest of a pipeline for which the spool has no room: an error for each of its commands.

With fewer replies than commands, a client would take the end of the connection for a failure, and
send the whole pipeline again. The connection cannot continue either: the refused commands may have
been meant to begin a transaction or to choose a database.
"""

from quorate.wire.errors import ProtocolError
from quorate.wire.resp_parser import RequestParser
from quorate.wire.resp_reply import encode_error

REFUSAL = encode_error(
    "ERR", "pipeline exceeds maximum allowed size: not executed. Read replies while you send"
)
QUIET_US = 200_000
"""When no input has come for this time, the pipeline is taken to be complete."""
LONGEST_US = 5_000_000
"""After this time of refusing, the connection ends as soon as all its commands have replies."""
_ERRORS_AT_A_TIME = 512


class RefusedPipeline:
    """Counts the commands in a client's input, and answers them.

    Args:
        parser: has read the client's earlier input.

    Attributes:
        due_at: when the last earlier command was answered; None before that.
        has_ended: whether the last error was taken; read-only.
    """

    def __init__(self, parser: RequestParser, now: int) -> None:
        self.due_at: int | None = None
        self.has_ended = False
        self._parser = parser
        self._unanswered = parser.stop_keeping()
        self._input_at = now

    @property
    def missing_bytes(self) -> int:
        """How many bytes the client has yet to send of a long argument."""
        return self._parser.missing_bytes

    def receive(self, data: bytes, now: int) -> None:
        self._input_at = now
        try:
            self._unanswered += len(self._parser.receive(data))
        except ProtocolError as error:
            self._unanswered += len(error.requests) + 1

    def take_errors(self, now: int, *, has_input: bool) -> bytes:
        """Returns the next replies to send.

        The last one is held back until the connection ends, so that the client does not use the
        connection for other commands meanwhile.

        Args:
            now: the present time.
            has_input: whether input was read that has not reached `receive` yet.
        """
        if self.due_at is None:
            return b""
        if self._unanswered > 1:
            count = min(self._unanswered - 1, _ERRORS_AT_A_TIME)
            self._unanswered -= count
            return REFUSAL * count
        if has_input:
            return b""
        is_complete = now >= self._input_at + QUIET_US and not self._parser.is_inside_request
        self.has_ended = is_complete or now >= self.due_at + LONGEST_US
        return REFUSAL * self._unanswered if self.has_ended else b""
