"""Lists the subcommands of `quorate` with their modules, grouped as in `quorate --help`.

Each summary is the first line of the command's own help. It is repeated here so that `quorate
--help` imports no command; a test keeps the two equal.
"""

from typing import NamedTuple


class ListedCommand(NamedTuple):
    """A command's module, and its line in `quorate --help`."""

    module: str
    summary: str


GROUPS = {
    "Try it and connect": {
        "up": ListedCommand(
            "quorate.cli.up.up", "Runs a cluster on this machine until Ctrl-C or SIGTERM."
        ),
        "shell": ListedCommand(
            "quorate.cli.shell.shell", "Runs a command such as GET greeting, or opens a prompt."
        ),
        "proxy": ListedCommand(
            "quorate.cli.proxy",
            "Presents a cluster as a single Redis server that survives node failures.",
        ),
    },
    "Deploy": {
        "serve": ListedCommand("quorate.cli.serve.serve", "Runs one node until SIGTERM or Ctrl-C."),
        "cert": ListedCommand(
            "quorate.cli.cluster.cert", "Creates, renews and revokes TLS certificates."
        ),
        "member": ListedCommand(
            "quorate.cli.cluster.member", "Shows and changes the members of a cluster."
        ),
        "bench": ListedCommand(
            "quorate.cli.bench.bench", "Measures the throughput and latency of a cluster or a disk."
        ),
    },
    "Migrate": {
        "import": ListedCommand(
            "quorate.cli.import_", "Copies data from Redis, Valkey or a file into a cluster."
        ),
        "export": ListedCommand(
            "quorate.cli.export", "Exports a consistent copy of the data as JSON Lines or RDB."
        ),
    },
    "Monitor and upgrade": {
        "status": ListedCommand("quorate.cli.cluster.status", "Shows the state of each node."),
        "upgrade": ListedCommand(
            "quorate.cli.cluster.upgrade",
            "Checks the next step of a rolling upgrade to this release.",
        ),
    },
    "Back up and restore": {
        "backup": ListedCommand(
            "quorate.cli.backups.backup", "Saves a consistent backup of the cluster to FILE."
        ),
        "verify": ListedCommand(
            "quorate.cli.backups.verify",
            "Checks a whole backup, archive or data directory, and reports what it holds.",
        ),
        "restore": ListedCommand(
            "quorate.cli.backups.restore",
            "Creates a new cluster from a backup, an archive or a data directory.",
        ),
        "recover": ListedCommand(
            "quorate.cli.backups.recover",
            "Creates a new cluster from the data of one surviving node.",
        ),
    },
    "Troubleshoot": {
        "explain": ListedCommand(
            "quorate.cli.cluster.explain",
            "Explains what is wrong with the cluster and how to fix it.",
        ),
        "compare": ListedCommand(
            "quorate.cli.cluster.compare",
            "Checks that all members hold the same data, while they keep serving.",
        ),
        "adopt": ListedCommand(
            "quorate.cli.backups.adopt",
            "Makes all nodes of a replicated class use one stopped node's state.",
        ),
        "date": ListedCommand(
            "quorate.cli.cluster.date",
            "Compares the cluster's Unix time with the clocks of its nodes.",
        ),
        "snapshot": ListedCommand(
            "quorate.cli.cluster.snapshot",
            "Takes a snapshot on each given node, one node at a time.",
        ),
        "acknowledge": ListedCommand(
            "quorate.cli.cluster.acknowledge",
            "Acknowledges a finding about the archive, and clears it on all nodes.",
        ),
    },
    "Read and write keys": {
        "get": ListedCommand("quorate.cli.operations", "Prints the value of KEY."),
        "put": ListedCommand("quorate.cli.operations", "Sets KEY to VALUE."),
        "append": ListedCommand("quorate.cli.operations", "Appends VALUE to the value of KEY."),
        "incr": ListedCommand(
            "quorate.cli.operations", "Adds BY to the integer in KEY, and prints the sum."
        ),
        "delete": ListedCommand(
            "quorate.cli.operations", "Deletes KEY, and prints 1 if it existed, 0 if not."
        ),
        "ttl": ListedCommand(
            "quorate.cli.operations", "Prints the number of seconds until KEY expires, or `never`."
        ),
        "scan": ListedCommand(
            "quorate.cli.operations", "Prints all keys that begin with PREFIX, one per line."
        ),
    },
    "Coordinate applications": {
        "lock": ListedCommand(
            "quorate.cli.coordination.lock", "Runs COMMAND while holding the lock NAME."
        ),
        "watch": ListedCommand(
            "quorate.cli.coordination.watch", "Prints each change to a key that begins with PREFIX."
        ),
        "feed": ListedCommand(
            "quorate.cli.coordination.feed", "Creates, lists and deletes change feeds."
        ),
    },
    "Test Quorate itself": {
        "demo": ListedCommand(
            "quorate.verification.demo.command",
            "Kills real servers while clients write, then checks every write. Takes half a minute.",
        ),
        "torture": ListedCommand(
            "quorate.verification.torture.command",
            "Injects faults into real servers, and checks the answers that their clients got.",
        ),
        "swarm": ListedCommand(
            "quorate.verification.swarm.command",
            "Tests Quorate's production code on simulated clusters with injected faults.",
        ),
        "lab": ListedCommand("quorate.lab.command", "Runs the tests of MIT's Raft course."),
        "check": ListedCommand(
            "quorate.checker.command", "Decides whether a recorded history is linearizable."
        ),
    },
}
COMMANDS = {name: command for group in GROUPS.values() for name, command in group.items()}
