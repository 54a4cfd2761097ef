"""Opens a Clerk for a command, and turns the Clerk's errors into exit statuses."""

import contextlib
import logging
import sys
from collections.abc import Iterator

from quorate.admin.access_advice import with_advice
from quorate.admin.errors import CommandFailure, ExitStatus
from quorate.admin.survey import check_one_cluster
from quorate.cli.common.cluster_options import no_default_node_runs
from quorate.client.clerk.blocking import Clerk
from quorate.client.connection.access import Access
from quorate.client.core.errors import (
    AccessError,
    NotExecutedError,
    OutcomeUnknownError,
    UnavailableError,
)
from quorate.client.drivers.notices import log


@contextlib.contextmanager
def warnings_on_stderr() -> Iterator[None]:
    """Prints what the Clerk logs while it keeps trying, unless the command has warned already."""
    handler = logging.NullHandler() if no_default_node_runs() else logging.StreamHandler(sys.stderr)
    handler.setFormatter(logging.Formatter("quorate: warning: %(message)s"))
    log.addHandler(handler)
    try:
        yield
    finally:
        log.removeHandler(handler)


@contextlib.contextmanager
def open_clerk(servers: tuple[str, ...], access: Access) -> Iterator[Clerk]:
    """Opens a Clerk; its errors end the command with the matching exit status."""
    servers = check_one_cluster(servers, access)
    try:
        with (
            warnings_on_stderr(),
            Clerk(
                servers, username=access.username, password=access.password, tls=access.tls
            ) as clerk,
        ):
            yield clerk
    except OutcomeUnknownError as error:
        raise CommandFailure(
            f"the outcome is unknown, the write may have been executed once: {error}",
            ExitStatus.OUTCOME_UNKNOWN,
        ) from error
    except UnavailableError as error:
        raise CommandFailure(str(error), ExitStatus.UNAVAILABLE) from error
    except AccessError as error:
        raise CommandFailure(
            f"not executed: {with_advice(error)}", ExitStatus.NOT_EXECUTED
        ) from error
    except NotExecutedError as error:
        raise CommandFailure(f"not executed: {error}", ExitStatus.NOT_EXECUTED) from error
