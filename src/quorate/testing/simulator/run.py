"""The options that determine one simulated run of a cluster, and the report on it."""

import random

import msgspec

_OUTAGES_US = (0, 3_000_000, 20_000_000, 60_000_000)
"""The possible lengths of the outage in a run with an upgrade, during which no node can lead."""
_GOOD_CLOCKS = 0.75
"""The share of runs with locks in which leases must hold. In the others only tokens protect."""
_LAGGING_LINES = 0.3
"""The share of runs in which followers lag, of those that are long enough to exceed the bound."""
_MIN_LAGGING_SECONDS = 10
_BACKLOGS = 0.5
"""The share of runs with locks in which the cluster is full at times, if it may be."""


class RunOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of one run, as `quorate swarm` takes them. Equal options give equal runs.

    Attributes:
        seed: determines everything else.
        seconds: virtual seconds with faults.
        churn: an operator changes the members, servers exchange hellos, and disks are lost.
        upgrade: nodes are upgraded to a later feature level one by one, and keys expire. All
            servers may be down for a while, and wall clocks lie; no other clock is faulty.
        users: users, their passwords and their rules change while their clients work.
        collections: clients share lists, hashes, sets and sorted sets, and `maxmemory` changes.
        scripts: clients run Lua scripts and functions, some of which reach a limit.
        queues: clients block, subscribe, consume streams and cache; keys may be evicted.
        coordination: clients contend for locks, observe elections and follow a change feed.
        redis_clients: two connections of `quorate.Redis` send pipelines and transactions.
        slices: commands pause at drawn places, and servers execute them at different speeds.
        foundings: how many foundings of other clusters follow the run (`foundings`).
        tempo: faults come this many times less often; clients make longer pauses, and time-outs
            between servers are longer.
        without: kinds of faults (`faults.KINDS`) that are left out, and clients that do nothing.
            Everything that does not depend on them happens as it would with them.
    """

    seed: int
    seconds: int = 8
    churn: bool = False
    upgrade: bool = False
    users: bool = False
    collections: bool = False
    scripts: bool = False
    queues: bool = False
    coordination: bool = False
    redis_clients: bool = False
    slices: bool = False
    foundings: int = 0
    tempo: int = 1
    without: tuple[str, ...] = ()

    @property
    def timeout_factor(self) -> int:
        """How many times longer than usual the time-outs between servers are.

        With rare faults, most of the processor time goes to heartbeats.
        """
        return max(1, self.tempo // 3)

    @property
    def extra_pause_us(self) -> int:
        """How much longer than usual the longest pauses of clients are.

        With an upgrade, most of the work is left to the client with keys that expire.
        """
        return 45_000 * (self.tempo - 1) + 1_000_000 * self.upgrade

    @property
    def may_fill_memory(self) -> bool:
        """Whether `maxmemory` may be reached: the clients of upgrades and users expect no `OOM`."""
        return not (self.upgrade or self.users)

    @property
    def has_backlog(self) -> bool:
        """Whether the cluster is full at times, while locks, feeds and a worker go on."""
        is_drawn = random.Random(f"backlog of {self.seed}").random() < _BACKLOGS
        return is_drawn and self.coordination and self.may_fill_memory

    @property
    def has_lagging_lines(self) -> bool:
        """Whether followers fall far behind at times, and have to shed their clients."""
        is_drawn = random.Random(f"lag of {self.seed}").random() < _LAGGING_LINES
        return is_drawn and self.seconds >= _MIN_LAGGING_SECONDS

    @property
    def has_good_clocks(self) -> bool:
        """Whether the nodes' monotonic clocks hardly drift, and never jump or stand still.

        Only then do keys and leases expire on time.
        """
        if self.upgrade or not self.coordination:
            return self.upgrade
        return random.Random(f"clocks of {self.seed}").random() < _GOOD_CLOCKS

    @property
    def outage_us(self) -> int:
        """How long no server can lead, once in the run. This time is added to `seconds`."""
        if not self.upgrade:
            return 0
        return random.Random(f"length of the outage of {self.seed}").choice(_OUTAGES_US)

    @property
    def command(self) -> str:
        """The command that replays the run."""
        words = [f"quorate swarm --first-seed {self.seed} --seconds {self.seconds}"]
        words.append("--churn" if self.churn else "--no-churn")
        words.append("--upgrade" if self.upgrade else "--no-upgrade")
        words += ["--users"] * self.users
        words += ["--collections"] * self.collections
        words += ["--scripts"] * self.scripts
        words += ["--queues"] * self.queues
        words += ["--coordination"] * self.coordination
        words.append("--redis-clients" if self.redis_clients else "--no-redis-clients")
        words.append("--slices" if self.slices else "--no-slices")
        words += [f"--foundings {self.foundings}"] * (self.foundings > 0)
        words.append(f"--tempo {self.tempo}")
        words += [f'--without "{name}"' for name in self.without]
        return " ".join(words)


_UPGRADES = 0.3
"""The share of runs of a swarm in which servers are upgraded."""
_SLICED = 0.7
"""The share of runs in which commands pause."""


def draw_options(  # noqa: PLR0913 - one for each option
    seed: int,
    *,
    seconds: int,
    churn: bool | None = None,
    upgrade: bool | None = None,
    users: bool = False,
    collections: bool = False,
    scripts: bool = False,
    queues: bool = False,
    coordination: bool = False,
    redis_clients: bool = False,
    slices: bool | None = None,
    foundings: int = 0,
    tempo: int | None = None,
    without: tuple[str, ...] = (),
) -> RunOptions:
    """Returns the options of a run in a swarm; missing options are drawn from the seed."""
    rng = random.Random(f"life of {seed}")  # another text would change the run of every seed
    drawn_churn, drawn_tempo = rng.random() < 0.5, rng.choice((12, 18, 24))
    return RunOptions(
        seed=seed,
        seconds=seconds,
        churn=drawn_churn if churn is None else churn,
        upgrade=rng.random() < _UPGRADES if upgrade is None else upgrade,
        users=users,
        collections=collections,
        scripts=scripts,
        queues=queues,
        coordination=coordination,
        redis_clients=redis_clients,
        slices=random.Random(f"slices of {seed}").random() < _SLICED if slices is None else slices,
        foundings=foundings,
        tempo=drawn_tempo if tempo is None else tempo,
        without=without,
    )


class RunReport(msgspec.Struct, frozen=True):
    """What happened in one run.

    Attributes:
        seed: the seed of the run.
        servers: how many servers were ever started.
        members: how many members the cluster had at the end.
        changes: how often the members changed.
        virtual_us: how long it lasted.
        acknowledged: appends that were acknowledged.
        unknown: appends whose client does not know the outcome.
        not_executed: appends that were not executed.
        reads: reads that were answered.
        leaders: terms with a leader.
        committed: entries committed.
        messages: messages sent between servers.
        happened: how often each event happened, by name.
        trace: the checksum of everything that was sent, and when.
    """

    seed: int
    servers: int
    members: int
    changes: int
    virtual_us: int
    acknowledged: int
    unknown: int
    not_executed: int
    reads: int
    leaders: int
    committed: int
    messages: int
    happened: dict[str, int]
    trace: int
