"""`quorate acknowledge`: clears a finding about a past event on all nodes."""

import asyncio

import click

from quorate.admin.errors import CommandFailure
from quorate.admin.survey import survey
from quorate.cli.common.cluster_options import cluster_options, servers_to_change
from quorate.cli.common.parameters import answer_timeout_option
from quorate.client.connection.access import Access
from quorate.client.connection.ask import NoAnswerError, ask
from quorate.node.findings.archive import ACKNOWLEDGEABLE
from quorate.protocol.replies import ErrorReply


@click.command()
@click.argument("finding", type=click.Choice(ACKNOWLEDGEABLE))
@cluster_options
@answer_timeout_option
def acknowledge(finding: str, servers: tuple[str, ...], access: Access, timeout: float) -> None:
    """Acknowledges a finding about the archive, and clears it on all nodes.

    Any later loss or gap is reported again. The exit status is 1 if a node could not be reached.
    """
    asyncio.run(_acknowledge(finding, servers_to_change(servers, access), access, timeout))


async def _acknowledge(
    finding: str, servers: tuple[str, ...], access: Access, timeout_s: float
) -> None:
    seen = await survey(servers, timeout_s=timeout_s, access=access)
    failures = {server: error.text for server, error in seen.errors.items()}
    for status in seen.statuses:
        server = status.client_address
        if server in failures:
            continue
        try:
            reply = await ask(
                server, b"QUORATE.ACKNOWLEDGE", finding.encode(), timeout_s=timeout_s, access=access
            )
        except NoAnswerError as error:
            failures[server] = str(error)
            continue
        if isinstance(reply, ErrorReply):
            failures[server] = f"{server} refuses: {reply.text}"
        else:
            click.echo(f"node {status.id}: {'acknowledged' if reply else f'has no {finding}'}")
    if failures:
        raise CommandFailure(f"{'; '.join(failures.values())}. Repeat the command for these nodes")
