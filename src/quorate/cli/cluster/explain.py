"""`quorate explain`: says what is wrong with a cluster, and what to do."""

import asyncio

import click

from quorate.admin.errors import CommandFailure
from quorate.admin.explanation import explanation
from quorate.admin.survey import best_informed, survey
from quorate.cli.common.cluster_options import cluster_options
from quorate.cli.common.parameters import answer_timeout_option
from quorate.cli.up.advice import advice_on_dead_nodes
from quorate.client.connection.access import Access


@click.command()
@cluster_options
@answer_timeout_option
def explain(servers: tuple[str, ...], access: Access, timeout: float) -> None:
    """Explains what is wrong with the cluster and how to fix it.

    The command queries the given nodes and all members that they know. The exit status is 1 if the
    cluster is not serving requests.
    """
    seen = asyncio.run(survey(servers, timeout_s=timeout, access=access))
    lines, serves = explanation(seen.statuses, seen.errors)
    if seen.statuses and not any(status.is_embedded for status in seen.statuses):
        lines += advice_on_dead_nodes(best_informed(seen.statuses).members, seen.errors)
    for line in lines:
        click.echo(line)
    if not serves:
        raise CommandFailure(
            "the cluster does not serve, as far as this machine can tell: see the advice above"
        )
