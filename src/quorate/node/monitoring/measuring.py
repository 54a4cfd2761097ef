"""Updates the node's statistics (`Meter`) after each turn, and logs scripts' `redis.log` output."""

from quorate.kv.data.events.records import Event, ScriptLogged
from quorate.node.monitoring.log_lines import ScriptLog
from quorate.node.monitoring.meter import Meter
from quorate.node.service import machine_of
from quorate.node.turn import NodePart, NodeParts, Turn
from quorate.wire.peer_hello import Hello


class Measuring(NodePart):
    """The part of a node that measures its turns."""

    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._raft = parts.replica.raft
        self._meter = parts.get(Meter)
        self._meter.set_date(parts.info.started_ms, parts.turn.now)
        self._script_log = ScriptLog()
        parts.listen(self, ScriptLogged)

    def peer_announced(self, _hello: Hello, date_ms: int, now: int) -> None:
        self._meter.set_date(date_ms, now)

    def machine_replaced(self, _now: int) -> None:
        machine_of(self.parts.replica.state).count_keys(self._meter.keys)

    def take_event(self, event: Event, now: int) -> None:
        assert isinstance(event, ScriptLogged)
        if line := self._script_log.line_for(event.text, now):
            self.parts.turn.ready.log(line)

    def end_turn(self, turn: Turn) -> None:
        meter, ready = self._meter, turn.ready
        for _, data in ready.replies:
            meter.client_traffic.add_output(len(data), turn.now)
        answers = meter.answers
        if answers.slots:  # the driver measures them when it sends the replies
            ready.answered, answers.slots = answers.slots, []
        meter.count_refusals(turn.now)
        if self._raft.leader is not None:
            meter.note_leader(self._raft.current_term)
