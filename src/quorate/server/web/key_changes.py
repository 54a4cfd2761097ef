"""The calls by which the web console creates, edits, expires and deletes a key.

A page may be minutes old. So a call that replaces or deletes a string brings the value that the
user has seen, and changes nothing if the key has another one by now.
"""

from http import HTTPStatus
from typing import Annotated

import msgspec

from quorate.server.web.api_call import ApiCall
from quorate.server.web.keys import NO_SUCH_KEY, DatabaseNumber, select
from quorate.server.web.messages import HttpError, HttpResponse, text_response
from quorate.server.web.node_client import NodeClient, checked

_Seconds = Annotated[int, msgspec.Meta(ge=1)]  # `EXPIRE` deletes the key at 0
_HAS_CHANGED = "the key has changed since the page showed it, so nothing was done: look at it again"


class _Key(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    key: bytes
    database: DatabaseNumber = 0


class _Creation(_Key):
    value: bytes
    ttl_s: _Seconds | None = None


class _Edit(_Key):
    seen: bytes
    value: bytes


class _Expiry(_Key):
    ttl_s: _Seconds | None


class _Deletion(_Key):
    seen: bytes | None = None


async def create(call: ApiCall) -> HttpResponse:
    """Creates a string, unless the key exists."""
    new, client = call.arguments(_Creation), call.client
    await select(client, new.database)
    expiry = () if new.ttl_s is None else ("EX", new.ttl_s)
    if await client.call("SET", new.key, new.value, "NX", *expiry) is None:
        raise HttpError(HTTPStatus.CONFLICT, "this key exists: edit it, or choose another name")
    return text_response("the key is created")


async def edit(call: ApiCall) -> HttpResponse:
    """Replaces a string that is still as the user has seen it, and keeps its time to live."""
    change, client = call.arguments(_Edit), call.client
    await select(client, change.database)
    if await client.call("SET", change.key, change.value, "IFEQ", change.seen, "KEEPTTL") is None:
        raise HttpError(HTTPStatus.CONFLICT, _HAS_CHANGED)
    return text_response("the value is saved")


async def expire(call: ApiCall) -> HttpResponse:
    """Sets or removes a key's time to live."""
    change, client = call.arguments(_Expiry), call.client
    await select(client, change.database)
    if change.ttl_s is None:
        exists = await client.call("PERSIST", change.key) or await client.call("EXISTS", change.key)
    else:
        exists = await client.call("EXPIRE", change.key, change.ttl_s)
    if not exists:
        raise HttpError(HTTPStatus.NOT_FOUND, NO_SUCH_KEY)
    return text_response("the time to live is " + ("removed" if change.ttl_s is None else "set"))


async def delete(call: ApiCall) -> HttpResponse:
    """Deletes a key; with `seen`, only if it is that string."""
    chosen, client = call.arguments(_Deletion), call.client
    await select(client, chosen.database)
    if chosen.seen is not None:
        if not await _delete_if_equal(client, chosen.key, chosen.seen):
            raise HttpError(HTTPStatus.CONFLICT, _HAS_CHANGED)
    elif not await client.call("DEL", chosen.key):
        raise HttpError(HTTPStatus.NOT_FOUND, NO_SUCH_KEY)
    return text_response("the key is deleted")


async def _delete_if_equal(client: NodeClient, key: bytes, value: bytes) -> bool:
    """Does what `DELIFEQ` does, which a cluster has only from level 7 on."""
    await client.call("WATCH", key)
    if await client.call("TYPE", key) != b"string":
        return False
    # One byte more than the value shows a longer string without reading all of it.
    if await client.call("GETRANGE", key, 0, len(value)) != value:
        return False
    await client.call("MULTI")  # not pipelined: after a refusal, `DEL` would run unconditionally
    await client.call("DEL", key)
    replies = await client.call("EXEC")
    return replies is not None and checked(replies[0]) == 1
