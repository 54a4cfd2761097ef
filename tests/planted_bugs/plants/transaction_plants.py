"""Planted bugs of transactions."""

from quorate.kv import transactions
from quorate.kv.definitions.context import Context
from quorate.kv.reads import ReadExecutor
from quorate.kv.write_executor import WriteExecutor
from quorate.node.in_flight.reads import ReadQueue
from quorate.replica.replica import Replica
from quorate.replica.replicated_state import ReplicatedState
from quorate.wire.resp_reply import encode_reply


def watch_misses_a_change(patches):
    """A key that has existed all the time counts as unchanged."""

    def is_outdated(watched, keyspace):
        return any(
            (keyspace.databases[each.database].get(each.key) is not None) != each.existed
            for each in watched
        )

    patches.setattr(transactions, "is_outdated", is_outdated)


def _without_last_set(calls):
    calls = [*calls]
    sets = [number for number, (_, words) in enumerate(calls) if words[0] == b"SET"]
    if not sets:
        return None
    calls[sets[-1]] = (0, [b"GET", b"none"])
    return calls


def half_a_transaction_after_a_crash(patches):
    """The transactions that a node finds in its log at a start set only some of their keys."""
    start, execute = Replica.__init__, WriteExecutor._execute_transaction
    found_until = {}

    def start_replica(self, raft, new_state, *rest, **options):
        last_index = raft.last_index

        def new_marked_state():
            state = new_state()
            found_until[state.machine._writes] = last_index
            return state

        start(self, raft, new_marked_state, *rest, **options)

    def execute_half(self, user, watched, calls, size):
        half = _without_last_set(calls)
        is_found = self._context.index <= found_until.get(self, 0)
        return execute(self, user, watched, half if half and is_found else calls, size)

    patches.setattr(Replica, "__init__", start_replica)
    patches.setattr(WriteExecutor, "_execute_transaction", execute_half)


def half_a_transaction_after_an_election(patches):
    """The first transaction that a new leader commits sets only some of its keys."""
    apply, execute = ReplicatedState.apply, WriteExecutor._execute_transaction
    halved = {}

    def apply_entry(self, entry, reads=None):
        is_first = entry.term > self._last_applied_term
        writes = self._machine._writes
        halved[writes] = is_first or halved.get(writes, False)
        return apply(self, entry, reads)

    def execute_half(self, user, watched, calls, size):
        half = _without_last_set(calls)
        is_halved = half and halved.pop(self, False)
        return execute(self, user, watched, half if is_halved else calls, size)

    patches.setattr(ReplicatedState, "apply", apply_entry)
    patches.setattr(WriteExecutor, "_execute_transaction", execute_half)


def read_enters_an_open_entry(patches):
    """An entry that has paused counts as applied, and quick reads see a part of a transaction."""
    answer, take_reports = ReadQueue.answer, Replica.take_reports

    def take_early_reports(self, now):
        reports = take_reports(self, now)
        return reports + self._reads.take_ready(self.state.last_applied + self.state.is_entry_open)

    def answer_at_once(self, slot, now):
        state = self._replica.state
        if slot.read.may_take_long or not state.is_entry_open:
            return answer(self, slot, now)
        machine = state.machine
        context = Context(machine._keyspace)  # another one, so that the entry is not harmed
        context.index, context.level = state.last_applied, state.level
        reads = ReadExecutor(context, machine._user_table)
        reads.date_ms = machine._reads.date_ms
        reply = slot.read.reply(reads.execute(slot.read.query))
        slot.finish(encode_reply(reply, slot.protocol))
        return True

    patches.setattr(ReadQueue, "answer", answer_at_once)
    patches.setattr(Replica, "take_reports", take_early_reports)


def snapshot_of_an_open_entry(patches):
    """A snapshot may begin while a transaction has paused."""
    take_part = Replica.take_snapshot_part

    def take_at_once(self, now):
        is_busy, self.tasks.is_busy = self.tasks.is_busy, False
        part = take_part(self, now)
        self.tasks.is_busy = is_busy
        return part

    patches.setattr(Replica, "take_snapshot_part", take_at_once)
