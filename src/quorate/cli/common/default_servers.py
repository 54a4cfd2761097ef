"""What a command does when it was given no servers, and so uses those of `quorate up`.

A forgotten `--servers` must do no harm. The default ports may belong to a node of a production
cluster, or to a tunnel to one, so a command that changes a cluster as a whole checks that first.
"""

import asyncio

import click
from click.core import ParameterSource

from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.survey import (
    ask_each,
    best_informed,
    check_admitted,
    common_cluster,
    statuses_in,
)
from quorate.client.connection.access import Access
from quorate.client.connection.environment import SERVERS_VARIABLE
from quorate.protocol.addresses import DEFAULT_SERVERS, is_loopback, parse_address
from quorate.protocol.status import MemberStatus
from quorate.runtime.net.local_ports import is_free

_ANSWER_TIMEOUT_S = 2.0
_NAME_THE_CLUSTER = f"give --servers, or set {SERVERS_VARIABLE}"


def uses_default_servers() -> bool:
    """Whether the running command has neither `--servers` nor its variable."""
    return click.get_current_context().get_parameter_source("servers") is ParameterSource.DEFAULT


def no_default_node_runs() -> bool:
    """Whether the default servers apply, and no program has any of their ports."""
    return uses_default_servers() and all(is_free(parse_address(s).port) for s in DEFAULT_SERVERS)


def warn_if_no_default_node_runs() -> None:
    if no_default_node_runs():
        click.echo(
            f"quorate: warning: no node runs at {','.join(DEFAULT_SERVERS)}: start a cluster with "
            f"`quorate up`. For another cluster, {_NAME_THE_CLUSTER}",
            err=True,
        )


def is_local(member: MemberStatus) -> bool:
    """Whether only the member's own machine can reach it."""
    addresses = (member.client_address, member.peer_address)
    return all(address and is_loopback(address) for address in addresses)


def servers_to_change(servers: tuple[str, ...], access: Access) -> tuple[str, ...]:
    """Returns the given servers, or in place of the default ones the members of their cluster.

    Raises:
        CommandFailure: the default servers apply, and are not known to be a local cluster.
    """
    if not uses_default_servers():
        return servers
    answers = asyncio.run(ask_each(servers, timeout_s=_ANSWER_TIMEOUT_S, access=access))
    check_admitted(answers)
    statuses = [status for status in statuses_in(answers) if status is not None and status.members]
    if not statuses:
        raise CommandFailure("no cluster answers at the default addresses, so nothing was changed")
    common_cluster(statuses)
    newest = best_informed(statuses)
    if not all(map(is_local, newest.members)):
        raise CommandFailure(
            f"the default addresses lead to cluster {newest.cluster_id}, which other machines can "
            f"reach: to change it, {_NAME_THE_CLUSTER}",
            ExitStatus.USAGE,
        )
    return tuple(member.client_address for member in newest.members)
