"""Counts the instructions that the nodes execute for each load, however busy the machine is.

    python -m benchmarks.speed.instructions [--against COMMIT|DIRECTORY]
        [--checkout COMMIT|DIRECTORY] [--load LOAD ...] [--operations 500] [--functions COUNT]
        [--proxy] [--restricted]

Three real nodes run under valgrind's callgrind. They and the load generator take turns on a virtual
clock, so each batch has the requests of all 50 connections, and time passes as at full speed. The
loads are those of `benchmarks.speed.comparison`, on 1,000 keys that exist. `lone-set` and
`lone-get` have one connection, so each operation bears the whole cost of an entry or a read, and a
share of timers. 500 of them take one second, so only multiples of 500 include each periodic check
equally often. `pipeline` sends ten `SET`s at once on each of the 50 connections. `publish` sends
messages of 64 bytes to a channel with three subscribers, one on each node or all on the proxy.

The kernel's work is not counted, and no snapshot falls into so few operations. A cycle of Lua's
collector does or does not, which moves a script's figure by some percent between versions; more
`--operations` even that out.

With `--proxy`, the load goes through `quorate proxy`, which is counted too. With `--restricted`,
the user lacks one command, so the nodes check its permissions for every call.

`--functions` lists the functions that take the most. The profiles stay in `--directory`, for
`callgrind_annotate` or KCachegrind. Functions of Python have names only if they are compiled.
"""

import argparse
import contextlib
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from benchmarks.harness.counting.counted_cluster import (
    PROCESSES,
    ROLES,
    counted_cluster,
    find_valgrind,
)
from benchmarks.harness.counting.profiles import Profile, read_profile
from benchmarks.harness.systems.load import Load, LoadError
from benchmarks.harness.systems.program_loads import CONNECTIONS, PROGRAM_LOADS
from benchmarks.harness.systems.system import NotInstalledError
from benchmarks.harness.turns import OUTPUT, report
from benchmarks.harness.versions import program_of

KEYS = 1_000
LOADS = PROGRAM_LOADS | {
    f"lone-{name}": PROGRAM_LOADS[name]._replace(connections=1) for name in ("set", "get")
}
LOADS["pipeline"] = PROGRAM_LOADS["set"]._replace(pipeline=10)
CHANNEL = "news"
LOADS["publish"] = Load("PUBLISH", CONNECTIONS, arguments=(CHANNEL,))
RESTRICTION = ("ACL", "SETUSER", "default", "-keys")
COMPILED_PREFIX = "CPyDef_"

Profiles = dict[str, list[Profile]]
"""Those of the `PROCESSES`, by load. A version may lack a load."""


def measure(
    version: str,
    loads: Sequence[str],
    operations: int,
    directory: Path,
    *,
    with_proxy: bool = False,
    is_restricted: bool = False,
) -> Profiles:
    program = program_of(version)
    described = subprocess.run([*program, "--version"], capture_output=True, check=True, text=True)
    print(f"{version}: {described.stdout.strip()}", flush=True)
    profiles: Profiles = {}
    with counted_cluster(directory.absolute(), program, with_proxy=with_proxy) as cluster:
        for name in loads:
            load = LOADS[name]._replace(keys=KEYS)
            if is_restricted:
                load = load._replace(setup=(RESTRICTION, *load.setup))
            try:
                with cluster.subscribed(CHANNEL) if name == "publish" else contextlib.nullcontext():
                    paths = cluster.count(name, load, operations)
            except LoadError as error:
                report(f"{version} cannot run {name}: {error}")
            else:
                profiles[name] = list(map(read_profile, paths))
                report(f"{name}: {thousands(profiles[name], operations)[-1]:,.1f}")
    return profiles


def thousands(profiles: list[Profile], operations: int) -> list[float]:
    """Returns the figures for one operation: those of the `PROCESSES`, and the nodes' sum."""
    figures = [profile.own.total() / operations / 1000 for profile in profiles]
    return [*figures, sum(figures[: len(ROLES)])]


def print_table(ours: Profiles, theirs: Profiles, operations: int) -> None:
    print("\nThousands of instructions for an operation", end="")
    print("; those of the other version, and the ratio:\n" if theirs else ":\n")
    columns = ["load", *PROCESSES[: max(map(len, ours.values()), default=0)], "three nodes"]
    print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
    for name, profiles in ours.items():
        figures = thousands(profiles, operations)
        cells = [f"{figure:,.1f}" for figure in figures]
        if name in theirs:
            pairs = zip(figures, thousands(theirs[name], operations), strict=True)
            cells = [f"{our:,.1f} / {their:,.1f} = {our / their:.3f}" for our, their in pairs]
        print(f"| {name} | {' | '.join(cells)} |")


def print_functions(profiles: Profiles, operations: int, count: int) -> None:
    for name, by_role in profiles.items():
        for role, (own, inclusive) in zip(PROCESSES, by_role, strict=False):
            compiled = Counter(
                {
                    function.removeprefix(COMPILED_PREFIX): instructions
                    for function, instructions in inclusive.items()
                    if function.startswith(COMPILED_PREFIX)
                }
            )
            lists = {"in the function itself": own, "in compiled functions, with calls": compiled}
            for title, functions in lists.items():
                if functions:
                    print(f"\n{name}, {role}: instructions for an operation {title}")
                for function, instructions in functions.most_common(count):
                    share = instructions / own.total()
                    print(f"{instructions / operations:10,.0f} {share:6.1%}  {function}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--against", metavar="VERSION", help="a commit, or a checkout's directory")
    parser.add_argument("--checkout", metavar="VERSION", default=".", help="instead of this one")
    parser.add_argument("--load", nargs="+", default=list(LOADS), choices=LOADS)
    parser.add_argument("--operations", type=int, default=500, help="that are counted")
    parser.add_argument("--functions", type=int, default=0, metavar="COUNT")
    parser.add_argument("--proxy", action="store_true", help="send the load through a proxy")
    parser.add_argument("--restricted", action="store_true", help="with permission checks")
    parser.add_argument("--directory", type=Path, default=OUTPUT / "instructions")
    arguments = parser.parse_args()
    loads, operations, directory = arguments.load, arguments.operations, arguments.directory
    if operations < 1:
        parser.error("--operations has to be at least 1")
    try:
        find_valgrind()
    except NotInstalledError as error:
        sys.exit(f"valgrind is not installed: {error}")
    options = {"with_proxy": arguments.proxy, "is_restricted": arguments.restricted}
    ours = measure(arguments.checkout, loads, operations, directory / "this", **options)
    theirs = {}
    if arguments.against is not None:
        theirs = measure(arguments.against, loads, operations, directory / "other", **options)
    print_table(ours, theirs, operations)
    if arguments.functions:
        print_functions(ours, operations, arguments.functions)


if __name__ == "__main__":
    main()
