"""Visits every state that three servers can reach within a scenario's bounds, breadth first.

A *state* consists of the servers, the messages in flight, what is left of the bounds, and the
`History`. In a *step*, one server receives any message in flight, finishes some slow work, or
performs an action that the bounds still allow. So messages arrive in every order, and a lost
message is one that is never received.

Two things make this fast enough, and neither hides a state:

* A server has far fewer states than the cluster. So each one is stored once, as a pickle, and the
  real core runs only once for each of its states and steps.
* A state is skipped if an earlier one differs only by having more messages in flight. The earlier
  state can do all that the later one can, by losing those messages.
"""

import io
import pickle
from collections import deque
from collections.abc import Set as AbstractSet
from functools import cache
from itertools import chain
from typing import NamedTuple

import msgspec
from tests.raft.cluster import durable_state
from tests.raft.exploration.properties import NODES, History, check
from tests.raft.exploration.server import Server

from quorate.raft.settings import Settings

_NOT_SHOWN = {"data", "is_applying", "is_in_debt", "kind", "wants_commits"}


class Step(NamedTuple):
    node: int
    action: str
    """The name of a method of `Server`."""
    arguments: tuple = ()

    def __str__(self):
        if self.action != "receive":
            return " ".join(map(str, [f"server {self.node}:", self.action, *self.arguments]))
        sender, message = self.arguments
        return f"server {self.node}: receive from {sender} {_describe(message)}"


def _describe(value):
    """Shortens the `repr` of a message to the fields that matter in a trace."""
    if isinstance(value, tuple):
        return f"[{', '.join(map(_describe, value))}]"
    if not isinstance(value, msgspec.Struct):
        return repr(value)
    fields = [
        f"{name}={_describe(field)}"
        for name, field in msgspec.structs.asdict(value).items()
        if (field or field is False) and name not in _NOT_SHOWN
    ]
    return f"{type(value).__name__}({', '.join(fields)})"


class Bound(NamedTuple):
    """Allows up to `times` steps in total, each of which is any of `steps`."""

    times: int
    steps: tuple[Step, ...]


class Scenario(NamedTuple):
    """A first state, and what may happen from there."""

    bounds: tuple[Bound, ...]
    commits: int
    """The longest committed log in any state. It shows that the bounds allow something."""
    logs: tuple[tuple[int, ...], ...] = ((), (), ())
    """The terms of the entries on each server's disk."""
    opening: tuple[Step, ...] = ()
    """Steps that lead to the first state. After each, the cluster runs until it is idle."""
    partitioned: int | None = None
    """The server that gets no messages during the opening."""
    cut: AbstractSet[int] = frozenset()
    """Two servers between which all messages are lost after the opening."""
    slow: tuple[Step, ...] = ()
    """The work that takes a step of its own."""
    settings: Settings = Settings()
    has_clients: bool = False
    """Whether all servers have clients, so that followers get commit offers."""


class ViolationError(Exception):
    """A property or one of the core's own assertions has failed. `trace` is a shortest one."""

    def __init__(self, error, scenario, trace):
        start = [f"The logs start with entries of these terms: {scenario.logs}"]
        if scenario.opening:
            start.append(f"The opening is: {'; '.join(map(str, scenario.opening))}")
        if scenario.partitioned:
            start.append(f"Server {scenario.partitioned} gets no messages during the opening.")
        if scenario.cut:
            start.append(f"The link between servers {sorted(scenario.cut)} is down.")
        lines = [f"{number:3}. {step}" for number, step in enumerate(trace, start=1)]
        super().__init__("\n".join([*start, f"{error!r} after these steps:", *lines]))
        self.trace = trace


# ---------------------------------------------------------------------- a server's states

_values, _numbers = [], {}


def _number_of(value):
    """Numbers an immutable value. Numbers are quicker to hash and to pickle."""
    if (number := _numbers.setdefault((type(value), value), len(_values))) == len(_values):
        _values.append(value)
    return number


def _value_of(number):
    return _values[number]


class _Pickler(pickle.Pickler):
    def reducer_override(self, value):
        is_immutable = isinstance(value, msgspec.Struct) and value.__struct_config__.frozen
        return (_value_of, (_number_of(value),)) if is_immutable else NotImplemented


def _pickle(server):
    file = io.BytesIO()
    _Pickler(file).dump(server)
    return file.getvalue()


class _Frozen:
    """One state of one server."""

    def __init__(self, server, pickled):
        self.pickled = pickled
        self.facts = _number_of(server.facts())
        self.pending = [Step(server.me, work) for work in server.pending_work()]


# ---------------------------------------------------------------------- the cluster's states


class _State(NamedTuple):
    servers: tuple[_Frozen, ...]
    left: tuple[int, ...]
    history: int
    in_flight: int
    """A set of bits. Each bit stands for the step that receives a message."""


class Exploration:
    """The search through one scenario."""

    def __init__(self, scenario):
        self.states = 0
        self.commits = 0
        self.is_exhausted = False
        self._scenario = scenario
        self._cut = frozenset()
        self._frozen = {}
        self._bits, self._receptions = {}, []
        self._run_server, self._check = cache(self._run_server), cache(self._check)
        self._receptions_in = cache(self._receptions_in)

    def run(self):
        """Returns when no state is left to visit, or raises `ViolationError`."""
        first = self._open()
        queue, seen = deque([(first, None)]), {first[:-1]: [first.in_flight]}
        while queue:
            state, path = queue.popleft()  # a path is its last step and the path before it
            self.states += 1
            for step, left in self._choices(state):
                try:
                    new = self._take(state, step, left)
                except Exception as error:
                    raise ViolationError(error, self._scenario, _steps_of((step, path))) from error
                if new.servers == state.servers and not new.in_flight & ~state.in_flight:
                    continue  # the step has had no effect
                earlier = seen.setdefault(new[:-1], [])
                if all(new.in_flight & ~in_flight for in_flight in earlier):
                    earlier.append(new.in_flight)
                    queue.append((new, (step, path)))
        self.is_exhausted = True

    def _open(self):
        """Runs the opening, and returns the first state."""
        scenario, servers = self._scenario, []
        for node, log in zip(NODES, scenario.logs, strict=True):
            slow = tuple(step.action for step in scenario.slow if step.node == node)
            durable = durable_state(log=log, term=max(chain([0], *scenario.logs)))
            servers.append(
                Server(node, durable, scenario.settings, slow, has_clients=scenario.has_clients)
            )
        left = tuple(bound.times for bound in scenario.bounds)
        state = _State(tuple(map(self._freeze, servers)), left, _number_of(History()), 0)
        for first in scenario.opening:
            steps = [first]
            while steps:
                state = self._take(state, steps[0], left)
                steps = [each for each in self._due(state) if each.node != scenario.partitioned]
            state = state._replace(in_flight=0)
        self._cut = scenario.cut
        self._run_server.cache_clear()  # the cut changes what is sent
        return state

    def _due(self, state):
        """Returns the steps that need no bound."""
        one, two, three = state.servers
        return one.pending + two.pending + three.pending + self._receptions_in(state.in_flight)

    def _receptions_in(self, in_flight):
        return [step for bit, step in enumerate(self._receptions) if in_flight >> bit & 1]

    def _choices(self, state):
        """Yields each possible step, with what it leaves of the bounds."""
        left = state.left
        for step in self._due(state):
            yield step, left
        for number, bound in enumerate(self._scenario.bounds):
            if left[number]:
                less = (*left[:number], left[number] - 1, *left[number + 1 :])
                for step in bound.steps:
                    if step.action == "read":
                        commit_index = len(_value_of(state.history).committed)
                        yield step._replace(arguments=(commit_index,)), less
                    else:
                        yield step, less

    def _take(self, state, step, left):
        servers = list(state.servers)
        servers[step.node - 1], received, sent = self._run_server(servers[step.node - 1], step)
        history = self._check(state.history, servers[0].facts, servers[1].facts, servers[2].facts)
        return _State(tuple(servers), left, history, state.in_flight & ~received | sent)

    def _run_server(self, frozen, step):
        """Runs the real core. Returns the server's new state, and what it has received and sent."""
        server, sent = pickle.loads(frozen.pickled), 0
        for envelope in server.do(step.action, step.arguments):
            if {step.node, envelope.to} == self._cut:
                continue
            reception = Step(envelope.to, "receive", (step.node, envelope.message))
            if reception not in self._bits:
                self._bits[reception] = 1 << len(self._receptions)
                self._receptions.append(reception)
            sent |= self._bits[reception]
        return self._freeze(server), self._bits.get(step, 0), sent

    def _freeze(self, server):
        pickled = _pickle(server)
        if pickled not in self._frozen:
            # A pickle also records which equal values are the same object. A copy shares them all.
            shared = _pickle(pickle.loads(pickled))
            self._frozen[pickled] = self._frozen.get(shared) or _Frozen(server, shared)
            self._frozen[shared] = self._frozen[pickled]
        return self._frozen[pickled]

    def _check(self, history, *facts):
        servers = dict(zip(NODES, map(_value_of, facts), strict=True))
        new = check(_value_of(history), servers)
        self.commits = max(self.commits, len(new.committed))
        return _number_of(new)


def _steps_of(path):
    steps = []
    while path is not None:
        step, path = path
        steps.append(step)
    return steps[::-1]
