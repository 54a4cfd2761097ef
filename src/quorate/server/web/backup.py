"""The download of a backup: `QUORATE.BACKUP`, read as fast as the client takes it."""

from collections.abc import AsyncIterator
from http import HTTPStatus

from quorate.admin.backup_client import (
    BackupRefusedError,
    BackupStalledError,
    backup_pieces,
    prepare_backup,
)
from quorate.server.web.api_call import ApiCall
from quorate.server.web.messages import Download, HttpError, HttpResponse
from quorate.server.web.node_client import NodeClient, http_error
from quorate.server.web.operations import SNAPSHOT_TIMEOUT_S
from quorate.storage.backup import cluster_in_file_name

_STATUSES = {
    "TRYAGAIN": HTTPStatus.CONFLICT,
    "NOSPACE": HTTPStatus.INSUFFICIENT_STORAGE,
    "IOERR": HTTPStatus.INTERNAL_SERVER_ERROR,
}


async def download(call: ApiCall) -> HttpResponse:
    """Responds with a tar file that has every write that was acknowledged before the request."""
    try:
        backup = await prepare_backup(call.client, timeout_s=SNAPSHOT_TIMEOUT_S)
    except BackupRefusedError as error:
        raise _http_error(error) from error
    except BackupStalledError as error:
        raise HttpError(HTTPStatus.GATEWAY_TIMEOUT, f"{error}: use another node") from error
    identity = call.store.identity
    cluster = cluster_in_file_name(identity.cluster_id)
    name = f"{cluster}-node-{identity.node}-index-{backup.last_index}.tar"
    return HttpResponse(
        Download(backup.size, _pieces(call.client, backup.size)),
        "application/x-tar",
        headers=(("Content-Disposition", f'attachment; filename="{name}"'),),
    )


async def _pieces(client: NodeClient, size: int) -> AsyncIterator[bytes]:
    try:
        async for piece in backup_pieces(client, size, window=1):
            yield piece
    except BackupRefusedError as error:
        raise _http_error(error) from error


def _http_error(error: BackupRefusedError) -> HttpError:
    status = _STATUSES.get(error.reply.code)
    return http_error(error.reply) if status is None else HttpError(status, error.reply.text)
