"""Decides which cluster `quorate up` runs in a directory, before any node starts."""

import contextlib
import shlex
from collections.abc import Collection
from pathlib import Path

import click

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.protocol.addresses import DEFAULT_PORT, DEFAULT_SERVERS, is_loopback, parse_address
from quorate.raft.configuration import NodeId
from quorate.runtime.net.local_ports import LOOPBACK, becomes_free
from quorate.tools.local_cluster.cluster_file import (
    ClusterFile,
    LocalClusterError,
    LocalMember,
    data_dir_of,
    locked,
    make_directory,
    own_directory,
)
from quorate.tools.local_cluster.members import LocalNode, LocalNodes, adopt_nodes, find_nodes
from quorate.tools.local_cluster.other_data import refuse_other_data

DEFAULT_NODES = len(DEFAULT_SERVERS)
PEER_PORT_DISTANCE = 1000
"""A node's peer port is this much higher than its client port."""
_RELEASE_TIMEOUT_S = 3.0
"""How long to wait for the ports and directories of a cluster that has just been killed."""


def open_cluster(
    directory: Path, base_port: int | None, nodes: int | None, lock: contextlib.ExitStack
) -> tuple[ClusterFile, LocalNodes]:
    """Finds the cluster in the directory or makes a new one, and checks that its ports are free.

    A directory that is refused is not changed. `lock` gets the lock that keeps any other `quorate
    up` out of the directory.
    """
    own = own_directory(directory)
    is_locked = own.is_dir()
    if is_locked:
        lock.enter_context(locked(own, wait_s=_RELEASE_TIMEOUT_S))
    is_new = False
    if kept := ClusterFile.load(directory):
        file, found = kept, find_nodes(directory, kept, wait_s=_RELEASE_TIMEOUT_S)
    elif adopted := adopt_nodes(directory, wait_s=_RELEASE_TIMEOUT_S):
        file, found = adopted
    else:
        refuse_other_data(directory)
        file, is_new = _new_cluster(base_port or DEFAULT_PORT, nodes or DEFAULT_NODES), True
        found = find_nodes(directory, file, wait_s=0.0)
    _check_nodes(directory, file, found, nodes)
    _check_base_port(directory, file, base_port)
    _check_can_start(directory, found.members)
    _check_ports(found.members, is_new=is_new)
    if not is_locked:
        make_directory(own)
        lock.enter_context(locked(own, wait_s=0.0))
    if is_new:
        file.save(directory)
    nodes_text = "1 node" if len(found.members) == 1 else f"{len(found.members)} nodes"
    click.echo(
        f"{'new' if is_new else 'existing'} cluster {file.cluster_id} of {nodes_text} "
        f"in {directory}"
    )
    return file, found


def is_startable(node: LocalNode) -> bool:
    """Whether `quorate up` has to start the node."""
    return node.data_dir is not None and not node.is_running and _is_private(node.member)


def serve_command(member: LocalMember, data_dir: Path | str, *options: str) -> str:
    """Returns the command that runs a member without `quorate up`."""
    command = ["quorate", "serve", "--id", str(member.id), "--data-dir", str(data_dir)]
    command += ["--client", member.client, "--peer", member.peer]
    return shlex.join([*command, *([] if _is_private(member) else ["--insecure"]), *options])


def _is_private(member: LocalMember) -> bool:
    return is_loopback(member.client) and is_loopback(member.peer)


def _new_cluster(base_port: int, nodes: int) -> ClusterFile:
    client_ports = range(base_port, base_port + nodes)
    return ClusterFile.of_ports(client_ports, [port + PEER_PORT_DISTANCE for port in client_ports])


def _check_nodes(directory: Path, file: ClusterFile, found: LocalNodes, nodes: int | None) -> None:
    """Accepts the current number of members, and that of the command that made the cluster."""
    count = len(found.members)
    if nodes is None or nodes in {count, len(file.members)}:
        return
    can_grow = nodes > count and all(_is_private(node.member) for node in found.members)
    raise CommandFailure(
        f"the cluster in {directory} has {count} node{'s' if count > 1 else ''}, not {nodes}: "
        "remove --nodes, or choose another --dir"
        + (f". {_how_to_add_node(directory, found)}" if can_grow else ""),
        ExitStatus.USAGE,
    )


def _how_to_add_node(directory: Path, found: LocalNodes) -> str:
    last = max((node.member for node in found.members), key=lambda member: member.id)
    node = NodeId(max([last.id, *found.removed]) + 1)
    client, peer = (f"{LOOPBACK}:{parse_address(a).port + 1}" for a in (last.client, last.peer))
    data_dir = data_dir_of(own_directory(directory), node)
    serve = serve_command(LocalMember(node, client, peer), data_dir, "--join", last.client)
    return (
        f"To add a node while the cluster runs, start `{serve}`, then run `quorate member add "
        f"{client} --servers {last.client}`. The next `quorate up` starts that node too"
    )


def _check_base_port(directory: Path, file: ClusterFile, base_port: int | None) -> None:
    kept_port = parse_address(file.members[0].client).port
    if base_port not in {None, kept_port}:
        raise CommandFailure(
            f"the cluster in {directory} has base port {kept_port}, not {base_port}: remove "
            "--base-port, or choose another --dir",
            ExitStatus.USAGE,
        )


def _check_can_start(directory: Path, nodes: Collection[LocalNode]) -> None:
    if any(map(is_startable, nodes)):
        return
    if any(node.is_running for node in nodes):
        raise LocalClusterError(
            f"all nodes in {directory} are already running: use them, or stop them first"
        )
    for node in nodes:
        if node.data_dir is not None:
            raise LocalClusterError(
                f"node {node.member.id} in {directory} has an address that other machines can "
                "reach: start it with `quorate serve`. To give `quorate up` a local "
                f"copy, run `quorate restore {shlex.quote(str(node.data_dir))} --data-dir copy "
                "--cluster-id copy --client 127.0.0.1:7001 --peer 127.0.0.1:8001`"
            )
    raise LocalClusterError(
        f"{directory} has a cluster.json but no node's data: put the data back, or choose another "
        "--dir for a new cluster"
    )


def _check_ports(nodes: Collection[LocalNode], *, is_new: bool) -> None:
    wait_s = 0.0 if is_new else _RELEASE_TIMEOUT_S
    for node in filter(is_startable, nodes):
        for address in (node.member.client, node.member.peer):
            if not becomes_free(parse_address(address).port, within_s=wait_s):
                raise LocalClusterError(
                    f"{address} is in use: stop the program that uses it"
                    + (", or choose another --base-port" if is_new else "")
                    + f". If that is a cluster, `quorate status --servers {address}` shows it"
                )
