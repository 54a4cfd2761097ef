"""The `--scripts` workload: checks that Lua scripts and functions are deterministic and atomic.

Each script increments two counters. Between the increments, it either stores a value that could
differ between nodes, or hits a limit. Comparing the nodes' states reveals any difference, and the
counters show whether each script took effect once and atomically. Each node has its own Lua state,
which is recreated after a restart or a snapshot restore.
"""

from quorate.kv.data.script_store import sha_of
from quorate.kv.reads import read
from quorate.kv.work import SHORT_WORK_MS
from quorate.node.node import Node
from quorate.protocol.replies import ErrorReply
from quorate.simulator.cluster import SimulatedCluster
from quorate.simulator.machines.network import Dial
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import HistoryError
from quorate.verification.swarm.workloads.base import Script, Workload
from quorate.wire.resp_client import ReceivedReply

_MEMORY_IN_KEYS = 300
"""The memory of the scripts, their data and a Lua state, as an equivalent number of keys."""

_CLIENTS = 3
_PAUSE_US = 120_000
_RECONNECTS = 0.05
_TRANSACTIONS = 0.2
_FLUSHES = 0.02
_ENDLESS = 0.005
_DATABASE = 9
_CEILING_MS = SHORT_WORK_MS + 1
"""The lowest `max-work-ms` at which overruns are remembered."""
_REFUSALS = frozenset({"NOTEXECUTED", "NOTLEADER", "NOSCRIPT", "OOM", "EXECABORT"})

_BODIES = {
    "time": "local now = redis.call('TIME') note(now[1] .. now[2]) "
    "redis.call('SET', 'lease', n, 'PX', 20 * n)",
    "chance": "note(math.random()) note(redis.call('SPOP', 'members') or '')",
    "order": """local t = {} for i = 1, n do t[tostring({})] = i t[i * 1.5] = i end
        local found = {} for _, i in pairs(t) do found[#found + 1] = i end
        note(table.concat(found) .. cjson.encode(t))""",
    "memory": """local t = setmetatable({}, {__mode = 'v'})
        for i = 1, n do t[i] = {string.rep('x', 2000 + i)} end
        note(#t .. collectgarbage('count'))""",
    # Comes close to the limit of level 6, or to `max-work-ms`. Comparing strings is charged by
    # their length, but runs quickly.
    "budget": """redis.call('RENAME', 'members', 'moved') redis.call('SREM', 'moved', n)
        redis.call('SELECT', 10)
        if n % 2 == 0 then for i = 1, 48 + n / 2 % 8 do redis.call('RANDOMKEY') end else
          local a, b = ('a'):rep(1e3):rep(500), ('b'):rep(1e3):rep(500)
          for i = 1, 306 + n % 20 do first = a < b and first end
        end
        redis.call('SELECT', 9) redis.pcall('RENAME', 'moved', 'members')""",
    "endless": "redis.call('FLUSHALL') pcall(string.rep, 'x', 2e9)",
}
_FRAME = f"""redis.call('SELECT', {_DATABASE})
local n, first = tonumber(ARGV[1]), redis.call('INCR', 'first')
local function note(text)
  redis.call('SET', 'notes', redis.sha1hex((redis.call('GET', 'notes') or '') .. text))
end
redis.call('SADD', 'members', n, n + 100, n + 200)
%s
return {{first, redis.call('INCR', 'second')}}"""
# Use tabs, because `ScriptedClient` splits commands at spaces.
_SOURCES = {name: (_FRAME % body).replace(" ", "\t") for name, body in _BODIES.items()}
_USUAL = [name for name in _SOURCES if name != "endless"]


class ScriptWorkload(Workload):
    name = "scripts"

    def __init__(self, cluster: SimulatedCluster, dial: Dial, options: RunOptions) -> None:
        super().__init__(cluster, dial, options)
        self.clients = {f"lua-{number}": self.scripted(self._work) for number in range(_CLIENTS)}
        self._possible = 0  # runs that may have taken effect
        self._answered: set[int] = set()
        self._highest = 0

    def _work(self, _address: str) -> Script:
        """Runs scripts in pipelines and transactions, loads them, and removes them."""
        rng = self.rng
        yield [f"CONFIG SET max-work-ms {_CEILING_MS}", self._draw_loading()]
        while rng.random() > _RECONNECTS:
            lines = [self._draw_run() for _ in range(rng.choice((1, 1, 3)))]
            self._possible += len(lines)
            before = self._highest
            if rng.random() < _TRANSACTIONS:
                counted = " ".join(f"{line.count(' ') + 1} {line}" for line in lines)
                (result,) = yield [f"QUORATE.EXEC 0 {counted}"]
                replies = result if isinstance(result, list) else [result] * len(lines)
            else:
                replies = yield lines
            for reply in replies:
                before = self._take_reply(reply, before)
            if rng.random() < _FLUSHES:
                yield [rng.choice(("SCRIPT FLUSH", "FUNCTION FLUSH"))]
            yield _PAUSE_US

    def _draw_loading(self) -> str:
        name = self.rng.choice(_USUAL)
        function = f"redis.register_function('{name}',function(_,ARGV)\t{_SOURCES[name]}\tend)"
        library = f"FUNCTION LOAD REPLACE #!lua\tname={name}\n{function}"
        return self.rng.choice((library, library, f"SCRIPT LOAD {_SOURCES[name]}"))

    def _draw_run(self) -> str:
        rng = self.rng
        name = "endless" if rng.random() < _ENDLESS else rng.choice(_USUAL)
        source = _SOURCES[name]
        ways = (f"EVAL {source}", f"EVALSHA {sha_of(source.encode()).decode()}", f"FCALL {name}")
        return f"{rng.choice(ways)} 0 {rng.randrange(1, 80)}"

    def _take_reply(self, reply: ReceivedReply, before: int) -> int:
        """Checks the reply to a script started after count `before`; returns the latest count."""
        match reply:
            case [int(first), int(second)]:
                self._check_counts(first, second, least=before + 1)
                if first in self._answered:
                    raise HistoryError(f"two scripts have counted {first}")
                self._answered.add(first)
                self._highest = max(self._highest, first)
                self.counts["finished"] += 1
                return first
            case ErrorReply(code="UNKNOWN" | "EXECUTED"):
                pass
            case ErrorReply(code, text) if code in _REFUSALS or (
                code == "ERR" and "@user_" not in text and "compiling" not in text
            ):
                self._possible -= 1
                self.counts["undone" if "undone" in text else "refused"] += 1
            case _:
                raise HistoryError(f"a script has answered {reply!r}")
        return before

    def _check_counts(self, first: int, second: int, *, least: int) -> None:
        if first != second:
            raise HistoryError(f"a part of a script took effect: it counts {first} and {second}")
        if not least <= first <= self._possible:
            raise HistoryError(f"scripts have counted {first}, not {least} to {self._possible}")

    def check(self, node: Node) -> None:
        values = node.state.query(read(b"MGET", b"first", b"second", database=_DATABASE))
        assert isinstance(values, list)
        first, second = (int(value or 0) for value in values)
        self._check_counts(first, second, least=self._highest)

    @property
    def memory_in_keys(self) -> int:
        return _MEMORY_IN_KEYS
