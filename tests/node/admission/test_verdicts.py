"""The promises of the stages and the rule book, checked for all combinations of their inputs."""

from itertools import product

import pytest

from quorate.node.admission import verdicts
from quorate.node.admission.patience import Patience
from quorate.node.admission.verdicts import (
    End,
    Extend,
    Fate,
    NodeCondition,
    Verdict,
    WaitingRequest,
    WriteQueue,
)
from quorate.node.calls.replies import NOT_EXECUTED, UNKNOWN, WRITE_OVERLOADED
from quorate.node.calls.requests import (
    Read,
    ReadBeforeWrite,
    RelayedCommand,
    SessionOperation,
    Write,
)
from quorate.node.connections.connection import Answers, Connection, ReplySlot
from quorate.node.connections.memory import ClientMemory
from quorate.node.connections.stages import MOVES, Stage
from quorate.node.limits import NodeLimits
from quorate.protocol.overload import WriteWindow

LIMITS = NodeLimits()
MEMORY, ANSWERS = ClientMemory(LIMITS), Answers()
SECOND = 1_000_000
TIMEOUT = LIMITS.command_timeout_us
NOW = 100 * SECOND
BOTH = (False, True)
JOB = b'LPUSH queue {"jid":"a"}'

NODE, MUTED = "the node itself", "a muted client"
RESENDERS = {
    "unnamed": (b"", b""),
    "redis-py 7": (b"redis-py", b"7.4"),
    "redis-py 8": (b"redis-py", b"8.2"),
}
LIBRARIES = RESENDERS | {"ioredis": (b"ioredis", b"5.4"), "SE.Redis": (b"SE.Redis", b"2.8")}
ENDLESS = (NODE, MUTED, "ioredis")

Q, N, S = Stage.QUEUED, Stage.NUMBERED, Stage.SENT
PATHS = {
    Write: [(), (Stage.HELD,), (Stage.THROTTLED,), (Q,), (Q, N), (Q, N, S)],
    SessionOperation: [(), (Stage.THROTTLED,), (Q,), (Q, S)],
    Read: [(), (S,)],
    ReadBeforeWrite: [(S,)],
    RelayedCommand: [(), (S,)],
}
"""The moves to each stage in which a kind of request can wait."""

WAIT = Extend(NOW, ends_deferral=True)
TIME_OUT = End(Fate.TIME_OUT, Fate.TIME_OUT)
TIME_OUTS = {TIME_OUT, TIME_OUT._replace(is_outage=True)}
REJECTS = {Verdict.REJECT, End(Fate.REJECT, Fate.REJECT)}
GIVE_UP = End(Fate.TIME_OUT, Fate.REJECT)
DETACHES = {End(Fate.DETACH, Fate.KEEP), End(Fate.DETACH, Fate.TIME_OUT)}


def new_slot(kind=Write, path=(), sender="unnamed", waited=TIMEOUT):
    if sender == NODE:
        connection = Connection.without_client(LIMITS)
    else:
        connection = Connection(1, LIMITS, MEMORY, ANSWERS, {}, now=NOW - waited)
    state = connection.state
    state.library, state.library_version = LIBRARIES.get(sender, (b"", b""))
    state.muted_requests = int(sender == MUTED)
    slot = ReplySlot(connection, kind, 100, NOW - waited, NOW)
    for stage in path:
        slot.move_to(stage)
    return slot


def all_requests():
    """Yields each sender's name with each request that can wait, in each history of its client."""
    shapes = [(kind, path) for kind, paths in PATHS.items() for path in paths]
    histories = ("quiet", "has written", "was served", "has left", "has a muted write")
    for (kind, path), sender, history, waited in product(
        shapes, [*LIBRARIES, MUTED, NODE], histories, (TIMEOUT, 3 * TIMEOUT // 2)
    ):
        if sender == NODE and (kind is not Write or Q not in path or history != "quiet"):
            continue
        slot = new_slot(kind, path, sender, waited)
        connection, activity = slot.connection, slot.connection.activity
        if history in ("has written", "has a muted write") or (kind is Write and slot.has_begun):
            activity.note_write()
        if history == "was served":
            activity.note_outcome(NOW - SECOND, is_success=True)
        elif history == "has left":
            connection.end_input()
        elif history == "has a muted write":
            connection.backlog.append((Write(b""), new_slot(sender=MUTED)))
        is_throttled = slot.stage == Stage.THROTTLED
        activity.note_throttled(NOW - SECOND if history == "has written" else slot.arrived_at)
        has_commands = kind is Write and slot.stage >= Stage.THROTTLED
        for commands in ([b"INCR n"], [JOB]) if has_commands else ([],):
            for is_special in BOTH if slot.stage >= Stage.THROTTLED else (False,):
                is_slow, is_in_line = is_special and not is_throttled, is_special and is_throttled
                yield sender, WaitingRequest(slot, commands, is_slow, is_in_line, is_in_line)


def all_conditions():
    for stall, is_working, is_leaving, is_overloaded, large_data in product(
        ("none", "short", "long", "over"), BOTH, BOTH, BOTH, ("far behind", "still", "moving")
    ):
        had_long_stall = stall in ("long", "over")
        if is_working and large_data == "far behind":
            continue
        yield NodeCondition(
            now=NOW,
            timeout_us=TIMEOUT,
            is_leaving=is_leaving,
            is_working=is_working,
            worked_at=NOW if is_working else -1,
            long_stall_at=NOW - SECOND if had_long_stall else -TIMEOUT,
            had_long_stall=had_long_stall,
            waits_for_long_command=had_long_stall and is_working and not is_leaving,
            are_writes_stalled=stall in ("short", "long"),
            holds_writes=stall != "none",
            is_overloaded=is_overloaded,
            waits_for_large_data=large_data != "far behind",
            moves_large_data=large_data == "moving",
        )


def overloaded_queue():
    """Returns a queue whose rounds take a second, and which has just got another write."""
    window = WriteWindow(1)
    for began_at in (NOW - 2 * SECOND, NOW - SECOND):
        window.note_sent(10, began_at, in_flight=10)
        window.note_answer(began_at + SECOND, in_flight=0, has_queue=True)
    return WriteQueue(window, NOW)


def all_verdicts():
    """Returns the sender, the request, the node and the verdict of every situation."""
    found, nodes, queue = [], list(all_conditions()), overloaded_queue()
    for sender, request in all_requests():
        slot, client = request.slot, Patience(request.slot)
        rules = [(verdicts.at_deadline, ())]
        if slot.stage <= Stage.HELD:
            rules.append((verdicts.at_start, ()))
        elif slot.stage == Stage.THROTTLED:
            rules.append((verdicts.at_admission, (queue,)))
        elif slot.stage == Stage.QUEUED and slot.kind is Write:
            rules.append((verdicts.in_queue, (queue,)))
        found += [
            (sender, request, node, rule(request, client, node, *more))
            for (rule, more), node in product(rules, nodes)
        ]
        if slot.stage == Stage.QUEUED:
            verdict = verdicts.without_majority(
                slot, client, may_put_back=JOB in request.commands, is_leader=True
            )
            found.append((sender, request, nodes[0], verdict))
    return found


# ---------------------------------------------------------------------- stages


@pytest.mark.parametrize("reason", [None, WRITE_OVERLOADED])
@pytest.mark.parametrize("kind", [Write, SessionOperation])
def test_write_that_may_be_in_a_log_never_gets_notexecuted(kind, reason):
    for path in PATHS[kind]:
        may_be_executed = N in path or S in path
        expected = UNKNOWN if may_be_executed else reason or NOT_EXECUTED
        assert new_slot(kind, path).error(reason) == expected


def test_request_that_has_begun_is_neither_dropped_nor_delayed_again():
    for stage in (Q, N, S):
        assert all(Q <= each <= Stage.ANSWERED for each in MOVES[stage])


@pytest.mark.parametrize("path", [(S, Stage.DROPPED), (Stage.HELD, Q), (Stage.ANSWERED, S)])
def test_illegal_move_is_a_bug(path):
    with pytest.raises(AssertionError, match="cannot follow"):
        new_slot(path=path)


@pytest.mark.parametrize("end", [lambda slot: slot.finish(b"+OK\r\n"), ReplySlot.drop])
def test_memory_is_released_exactly_once(end):
    slot = new_slot()
    assert slot.connection.pending_bytes == 100
    end(slot)
    with pytest.raises(AssertionError):
        end(slot)
    assert slot.connection.pending_bytes == 0


# ---------------------------------------------------------------------- verdicts


def check_only_what_no_log_contains_is_rejected_dropped_or_delayed(
    _sender, request, _node, verdict
):
    delays = (Verdict.HOLD, Verdict.DEFER, Verdict.WITHHOLD)
    if verdict in (*REJECTS, Verdict.DROP, Verdict.RETURN, *delays):
        assert request.slot.error(None) == NOT_EXECUTED


def check_only_plain_writes_meet_the_rules_for_resends_and_overload(
    _sender, request, _node, verdict
):
    if request.slot.kind is not Write:
        assert isinstance(verdict, Extend) or verdict in (Verdict.BEGIN, Verdict.RETURN, *TIME_OUTS)


def check_overload_spares_jobs_and_endless_patience(sender, request, _node, verdict):
    if sender in ENDLESS or JOB in request.commands:
        assert verdict not in (*REJECTS, GIVE_UP)


def check_no_job_and_no_unseen_write_is_withheld(sender, request, _node, verdict):
    if sender in (NODE, MUTED) or JOB in request.commands:
        assert verdict not in (Verdict.WITHHOLD, Verdict.RETURN)


def check_only_a_write_that_has_begun_is_detached(_sender, request, _node, verdict):
    assert verdict not in DETACHES or request.slot.has_begun


def check_a_node_that_shuts_down_extends_no_timeout(_sender, _request, node, verdict):
    assert not (node.is_leaving and isinstance(verdict, Extend))


def check_a_node_that_is_far_behind_keeps_no_begun_request(_sender, request, node, verdict):
    if request.slot.has_begun and not node.waits_for_large_data and not node.is_overloaded:
        assert verdict != WAIT


def check_a_write_that_could_be_duplicated_gets_an_answer(sender, request, node, verdict):
    """Only a muted write behind it, or large data, is worth the risk."""
    slot = request.slot
    if sender in RESENDERS and slot.kind is Write and slot.has_begun and verdict == WAIT:
        assert node.moves_large_data or slot.connection.backlog


def check_overload_keeps_no_client_that_may_resend_waiting(sender, request, node, verdict):
    is_throttled = request.slot.kind is Write and request.is_lane_overloaded
    if sender in RESENDERS and is_throttled and not node.had_long_stall:
        assert verdict != WAIT or JOB in request.commands


def check_no_write_enters_the_log_in_a_stall(sender, request, node, verdict):
    is_plain = request.slot.kind is Write and sender != NODE
    if is_plain and node.are_writes_stalled and not request.slot.has_begun:
        assert verdict is not Verdict.BEGIN


def check_each_extension_moves_the_deadline(_sender, request, _node, verdict):
    """Otherwise the node would ask for the same verdict for ever."""
    if isinstance(verdict, Extend):
        assert verdict.start + TIMEOUT > request.slot.deadline


PROMISES = [each for name, each in globals().items() if name.startswith("check_")]


@pytest.mark.long
def test_every_verdict_keeps_every_promise():
    situations = all_verdicts()
    extensions = {WAIT, Extend(NOW - SECOND)}
    endings = TIME_OUTS | REJECTS | DETACHES | {GIVE_UP}
    assert {verdict for *_, verdict in situations} == set(Verdict) | extensions | endings
    for promise in PROMISES:
        for situation in situations:
            promise(*situation)


@pytest.mark.parametrize(("logged", "verdict"), [(2**21, WAIT), (10, TIME_OUT)])
def test_write_gets_time_for_its_size_on_disk_and_not_in_memory(logged, verdict):
    slot = new_slot(Write, (Q, N, S))
    slot.size = 2**21
    request = WaitingRequest(
        slot, [bytes(logged)], is_slow=False, has_waited_for_debt=False, is_lane_overloaded=False
    )
    idle = next(each for each in all_conditions() if each.waits_for_large_data)
    assert verdicts.at_deadline(request, Patience(slot), idle) == verdict


@pytest.mark.parametrize(
    ("stage", "long_stall_at", "limit"),
    [(Stage.THROTTLED, -TIMEOUT, TIMEOUT), (Stage.HELD, NOW, 4 * TIMEOUT // 3)],
)
def test_write_that_a_long_command_has_delayed_keeps_its_timeout_up_to_a_limit(
    stage, long_stall_at, limit
):
    node = next(all_conditions())._replace(is_working=True, long_stall_at=long_stall_at)
    assert verdicts.keeps_timeout(new_slot(path=[stage], waited=limit - 1), node)
    assert not verdicts.keeps_timeout(new_slot(path=[stage], waited=limit), node)
