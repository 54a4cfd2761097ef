"""Takes a command's password from an environment variable, which was often filled from a file.

The line break of that file is normally no part of the password. But a server may have got its
password from the same variable, line break or byte-order mark included: Redis takes `requirepass`
as it is. So if the variable has such characters, a server is asked which spelling it accepts.
"""

import codecs
import contextlib
import os
from collections.abc import Sequence

from quorate.client.connection.access import Access, password_in_variable

_TIMEOUT_S = 2.0


def with_password_from(variable: str, access: Access, servers: Sequence[str]) -> Access:
    """Returns `access` with the password in the variable; unchanged if that is empty or not set."""
    password = password_in_variable(variable)
    if password is None:
        return access
    literal = os.environ[variable].encode(errors="surrogateescape")
    spellings = dict.fromkeys((password, password.removeprefix(codecs.BOM_UTF8), literal))
    logins = [Access(access.username, spelling, access.tls) for spelling in spellings]
    if len(logins) == 1:
        return logins[0]
    import asyncio  # noqa: PLC0415 - slow to import, and `quorate --help` loads this module

    return asyncio.run(_first_accepted(logins, servers))


async def _first_accepted(logins: Sequence[Access], servers: Sequence[str]) -> Access:
    """Returns the first login if none is accepted: the command then reports why."""
    from quorate.client.connection import ask  # noqa: PLC0415 - it imports asyncio

    for server in servers:
        with contextlib.suppress(ask.NoAnswerError):
            for login in logins:
                connection = ask.ServerConnection(server, login, timeout_s=_TIMEOUT_S)
                with contextlib.closing(connection), contextlib.suppress(ask.AccessRefusedError):
                    await connection.open()
                    return login
            break
    return logins[0]
