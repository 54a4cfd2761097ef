"""The commands that `quorate up`, `status` and `explain` suggest for a local cluster."""

import os
import shlex
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from quorate.admin.survey import NoStatus
from quorate.cli.common.cluster_options import is_local
from quorate.client.connection.environment import SERVERS_VARIABLE
from quorate.protocol.addresses import DEFAULT_SERVERS
from quorate.protocol.status import MemberStatus

DEFAULT_DIRECTORY = Path("quorate-data")
_LEAST_NODES_FOR_FAILOVER = 3


def restart_command(directory: Path) -> str:
    """Returns the command that starts the dead nodes of the cluster in a directory again."""
    option = [] if directory == DEFAULT_DIRECTORY else ["--dir", str(directory.absolute())]
    return shlex.join(["quorate", "up", "--restart-dead", *option])


def advice_on_dead_nodes(
    members: Sequence[MemberStatus], errors: Mapping[str, NoStatus]
) -> list[str]:
    """Returns a line on how to start the local members that do not run, if there are any.

    Args:
        members: the members of a cluster.
        errors: why this machine cannot reach a node, by its client address.
    """
    closed = {address for address, error in errors.items() if error.is_port_closed}
    dead = [member for member in members if member.client_address in closed]
    if not dead or not all(map(is_local, members)):
        return []
    line = (
        f"if `quorate up` runs this cluster, start node {', '.join(str(m.id) for m in dead)} again "
        f"with Enter in its terminal, or with `{restart_command(DEFAULT_DIRECTORY)}`"
    )
    return [line]


def first_steps(directory: Path, servers: Sequence[str]) -> str:
    """Returns what a new user can type once the cluster serves."""
    steps = {
        "quorate shell": "run Redis commands, such as SET greeting hello",
        "quorate status": "see which node leads",
    }
    if len(servers) >= _LEAST_NODES_FOR_FAILOVER:
        steps["kill -9 $(quorate status --leader-pid)"] = "another node takes over"
        steps[restart_command(directory)] = "bring it back"
    steps["quorate proxy --listen 127.0.0.1:7379"] = "then connect your application to port 7379"
    width = max(len(command) for command in steps if "--dir" not in command)
    lines = [f"{command:{width}}  # {purpose}" for command, purpose in steps.items()]
    # A variable that is set here is likely set in the second terminal too, for another cluster.
    if servers[0] != DEFAULT_SERVERS[0] or os.environ.get(SERVERS_VARIABLE):
        lines.insert(0, f"export {SERVERS_VARIABLE}={shlex.quote(','.join(servers))}")
    activate = Path(sys.prefix, "bin/activate")
    if shutil.which("quorate") is None and activate.exists():
        lines.insert(0, f". {shlex.quote(str(activate))}")
    commands = "".join(f"  {line}\n" for line in lines)
    return f"\nTry it in a second terminal:\n{commands}Ctrl-C stops the cluster; its data stays.\n"
