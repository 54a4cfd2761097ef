"""What a server writes to its log when it starts."""

import logging

from quorate.compilation import IS_COMPILED, advice_on_speed
from quorate.kv.lua.native.loading import REASON_FOR_NO_NATIVE
from quorate.node.findings.cluster import is_hidden_from_peers, unreachable_reason
from quorate.node.memory_plan import MemoryPlan
from quorate.protocol.status import NodeInfo, NodeStatus
from quorate.server.config import ServerConfig
from quorate.wire.resp_limits import MIB

log = logging.getLogger("quorate")


def log_address_advice(config: ServerConfig, status: NodeStatus) -> None:
    """Logs what the operator has to do so that other nodes can reach this one."""
    is_member = any(member.id == config.node for member in status.members)
    if not is_member and not config.rejoins:
        log.info(
            "this node is no member of the cluster yet as far as it knows: `quorate member add %s` "
            "makes it one, or `quorate member rejoin %s` if that member has lost its data",
            config.client_address,
            config.client_address,
        )
    if status.has_listen_options or (is_member and is_hidden_from_peers(status)):
        return  # the finding `address-unreachable` reports it
    others = [*config.join, *(member.peer_address for member in config.members)]
    if advice := unreachable_reason(status, others):
        log.warning("%s; %s", advice.cause, advice.action)


def log_start(config: ServerConfig, info: NodeInfo) -> None:
    """Logs that the node serves: where, and with how much memory."""
    memory = config.memory
    log.info(
        "node %d of cluster %s serves clients on %s and peers on %s",
        config.node,
        info.cluster_id,
        info.client_address,
        info.peer_address,
    )
    if (info.client_sockets, info.peer_sockets) != ((info.client_address,), (info.peer_address,)):
        listening = (", ".join(info.client_sockets), ", ".join(info.peer_sockets))
        log.info("it listens on %s for clients and on %s for peers", *listening)
    if info.unix_socket:
        log.info("it also serves clients on the Unix socket %s, without TLS", info.unix_socket)
    if info.tls_mode != "off":
        log.info("it uses TLS, in the mode `%s`", info.tls_mode)
    if memory.size:
        log.info(
            "it may use %d MiB of memory (%s), which is enough for a maxmemory of %dmb",
            memory.size // MIB,
            memory.source,
            MemoryPlan(memory.size).max_memory // MIB,
        )
    for line in advice_on_speed():
        log.info(line)
    if IS_COMPILED and REASON_FOR_NO_NATIVE:  # an interpreted node has just given its reason
        log.info("scripts run without their C, and so more slowly: %s", REASON_FOR_NO_NATIVE)
