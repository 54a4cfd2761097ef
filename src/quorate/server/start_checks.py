"""Finds what would keep a node or a proxy from starting, without starting it.

`--check` runs these checks, and so does a running node whose configuration file has changed. They
write nothing and contact no other machine, so they can run beside the process that is to be
restarted. They raise the same errors as a start. They do not read the log or the snapshots, which a
running node changes at any time.
"""

import asyncio
import errno
import itertools
import os
from collections.abc import Mapping, Sequence
from pathlib import Path

from quorate.node.findings.cluster import Ports, unreachable_reason
from quorate.node.findings.limits import MEMORY_TOLERANCE
from quorate.node.memory_plan import MemoryPlan
from quorate.protocol.addresses import parse_address
from quorate.runtime.files.data_directory import naming_misplaced_data
from quorate.runtime.files.system_errors import advice_on, cause_of
from quorate.runtime.stores.directory import DirectoryStore
from quorate.server.config import ServerConfig, StartError, check_identity
from quorate.server.ports.listening import (
    CannotListenError,
    UnixSocketSettings,
    check_unix_socket,
    listen,
)
from quorate.server.ports.node_tls import NodeTls
from quorate.server.ports.reachability import is_own, resolved, why_not_served
from quorate.storage.errors import DirectoryAccessError, NoDataError
from quorate.storage.identity import FILE_NAME, Identity, decode_identity
from quorate.wire.resp_limits import MIB


def check_node(config: ServerConfig) -> list[str]:
    """Checks a node's directory, certificate and addresses. Returns warnings.

    Raises:
        CannotListenError: an address cannot be used.
        CertificateError: the files for TLS cannot be used, or are for another node or cluster.
        StartError: the options contradict the data.
        StorageError: the data directory cannot be used.
    """
    warnings: list[str] = []
    directory = Path(config.data_dir)
    check_no_data_left_behind(config)
    with naming_misplaced_data(directory, warnings.append, may_create=config.may_create):
        identity = _read_identity(directory)
        if identity is not None:
            check_identity(config, identity)
        elif not config.may_create:
            cause = "holds no data of a node" if directory.exists() else "does not exist"
            raise NoDataError(str(directory.absolute()), cause)
    if config.tls is not None:
        tls = NodeTls(config.tls, config.node, config.peer_address)
        if cluster_id := config.initialize if identity is None else identity.cluster_id:
            tls.set_cluster(cluster_id)
        warnings += [*tls.expiry_warnings(), tls.why_not_valid_for(config.client_address)]
    check_ports(config.ports, config.unix_socket)
    warnings += asyncio.run(_address_warnings(config))
    warnings += [config.exposure, _max_memory_warning(config), _archive_warning(config)]
    return [*filter(None, warnings)]


async def unserved_addresses(config: ServerConfig, *, trusts_listeners: bool = False) -> list[str]:
    """Returns warnings about listen options that do not fit the advertised addresses."""
    advertised = {
        "client": config.listen_client and config.client_address,
        "peer": config.listen_peer and config.peer_address,
    }
    reasons = [
        await why_not_served(kind, address, config.ports, trusts_listeners=trusts_listeners)
        for kind, address in advertised.items()
        if address
    ]
    return [*filter(None, reasons)]


async def _address_warnings(config: ServerConfig) -> list[str]:
    warnings = await unserved_addresses(config)
    if not (own := await resolved([config.peer_address])):
        warnings.append(f"the name in this node's address {config.peer_address} cannot be found")
    elif not any(map(is_own, own)):
        warnings.append(
            f"node {config.node} has the address {config.peer_address}, which is not this "
            "machine's: check the node's id, unless the other nodes reach it through NAT"
        )
    ports: Ports = {
        config.peer_address: await resolved(config.peer_sockets),
        config.client_address: await resolved(config.client_sockets),
    }
    if advice := unreachable_reason(config.node, ports, config.known_addresses):
        warnings.append(f"{advice.cause}; {advice.action}")
    return warnings


def _max_memory_warning(config: ServerConfig) -> str:
    limit, plan = config.settings.max_memory, MemoryPlan(config.memory.size)
    if limit and limit < MIB:
        return f"maxmemory is only {limit} bytes, so writes will fail: give a unit, as in 2GiB"
    if limit and config.memory.size and limit > plan.max_memory * MEMORY_TOLERANCE:
        return f"writes can crash this node, unless maxmemory is at most {plan.max_memory // MIB}mb"
    return ""


def _archive_warning(config: ServerConfig) -> str:
    if config.archive is not None and isinstance(store := config.archive.store, DirectoryStore):
        existing = _nearest_existing(Path(store.location("")))
        try:
            next(existing.iterdir(), None)  # fails for a file
            _check_writable(existing)
        except OSError as error:
            return f"the archive cannot be written to {store.location('')}: {cause_of(error)}"
    return ""


def _nearest_existing(path: Path) -> Path:
    """Returns the directory below which a start would create the missing ones."""
    return next(each for each in (path, *path.parents) if os.path.lexists(each))


def check_no_data_left_behind(config: ServerConfig) -> None:
    """Raises `StartError` if the default directory has a node's data, and another one is chosen.

    In an empty directory, the node would start without its data, and all nodes together would
    bootstrap an empty cluster. A copy is no better, because it may lack the node's last writes.
    """
    old, new = config.default_data_dir, config.data_dir
    if old is None or not os.path.lexists(Path(old, FILE_NAME)):
        return
    if not os.path.lexists(new) or not Path(old).samefile(new):
        raise StartError(
            f"data_dir is {new}, but the node's data is in {old}. To keep it there, remove "
            f"data_dir. To move it, stop the node, and move all files from {old} to {new}"
        )


def _read_identity(directory: Path) -> Identity | None:
    """Returns None if the node would find no identity. Checks that it could write its files."""
    path = directory.absolute()
    try:
        existing = _nearest_existing(path)
        names = {each.name for each in existing.iterdir()} if existing == path else set()
        _check_writable(existing)
        if FILE_NAME not in names:
            return None
        for name in sorted(names):
            if name.endswith(".wal") and (path / name).exists():
                _check_writable(path / name)
        return decode_identity((path / FILE_NAME).read_bytes(), str(path / FILE_NAME))
    except OSError as error:
        advice = advice_on(error) or "Correct --data-dir"
        raise DirectoryAccessError(str(path), "use", cause_of(error), advice) from error


def _check_writable(path: Path) -> None:
    if not os.access(path, os.W_OK) and os.path.lexists(path):  # a node may have just removed it
        code = errno.EROFS if os.statvfs(path).f_flag & os.ST_RDONLY else errno.EACCES
        raise OSError(code, os.strerror(code))


def check_ports(ports: Mapping[str, Sequence[str]], unix: UnixSocketSettings | None) -> None:
    """Raises `CannotListenError` unless a process could listen on all of these addresses.

    `ports` has the addresses of each kind of port, such as `client`.
    """
    given = [(kind, parse_address(each)) for kind, texts in ports.items() for each in texts]
    for (kind, one), (other_kind, other) in itertools.combinations(given, 2):
        overlaps = one.host == other.host or one.is_wildcard or other.is_wildcard
        if kind != other_kind and one.port == other.port and overlaps:
            raise CannotListenError(
                f"the {kind} address and the {other_kind} address both have port {one.port}: "
                "give them different ports"
            )
    for kind, addresses in ports.items():
        asyncio.run(listen(addresses, kind=kind, has_option=False, is_trial=True)).close()
    if unix is not None:
        check_unix_socket(unix)
