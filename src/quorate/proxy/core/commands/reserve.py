"""Retries a worker's write in the reserve, after a full cluster has rejected it with `OOM`.

A transaction that takes an element from a list may use a bounded share of the reserve (see
`kv.definitions.full_cluster`). So the retry is a transaction, which also pushes an element to a
scratch list and removes it again. Unlike a script with `allow-oom`, that needs no right to `EVAL`.
"""

from typing import Final

from quorate.client.core.errors import is_error
from quorate.client.core.pipelines.batches import is_out_of_memory
from quorate.client.core.pipelines.replies import RawReply, elements_of
from quorate.client.core.pipelines.requests import IN_SESSION, Words
from quorate.client.core.pipelines.runs import flatten_commands
from quorate.proxy.core.connection.client import ProxyClient
from quorate.proxy.core.links.execution import Exchange
from quorate.wire.resp_reply import encode_array

_SCRATCH: Final = b":quorate-reserve"
"""This suffix keeps the scratch list within the key patterns of the worker's user."""
_REPEATABLE: Final = frozenset({b"LTRIM", b"PEXPIRE"})


def retry_in_reserve(
    client: ProxyClient, run: list[Words], commands: list[Words], replies: list[RawReply]
) -> Exchange[list[RawReply]]:
    """Returns the replies to a run, after any retry. The arguments are those of `send_write`."""
    is_rejected = [is_error(each.value) and is_out_of_memory(each.value) for each in replies]
    if True not in is_rejected:
        return replies
    first = is_rejected.index(True)
    if is_transaction := run[0][0] == b"QUORATE.EXEC" and len(run) == 1:
        transaction = run[0]
    elif commands == run and all(
        is_rejected[at] or run[at][0].upper() in _REPEATABLE for at in range(first, len(run))
    ):  # no later write has overtaken the rejected one
        commands = run[first:]
        transaction = [b"QUORATE.EXEC", b"0", *flatten_commands(commands)]
    else:
        return replies
    if not (
        key := client.shared.jobs.key_of_follow_up(commands, is_worker=client.habits.is_worker)
    ):
        return replies
    take = [[b"RPUSH", key + _SCRATCH, b"1"], [b"LREM", key + _SCRATCH, b"1", b"1"]]
    request = client.request([transaction + flatten_commands(take)], IN_SESSION)
    request.follows_write = True
    (reply,) = yield from client.links.sender.send(request)
    if not isinstance(reply.value, list):
        return replies
    own = elements_of(reply)[: -len(take)]
    if is_transaction:
        return [RawReply([each.value for each in own], encode_array([each.data for each in own]))]
    return replies[:first] + own
