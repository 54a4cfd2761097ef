"""Damage to the files of a simulated server, where the server is able to notice it."""

from quorate.testing.simulator.machines.server import SimulatedServer


def damage_snapshot(server: SimulatedServer, *, restarts: bool) -> bool:
    """Changes a byte of a server's snapshot.

    Args:
        server: the server to damage.
        restarts: the server is killed, so that it notices the damage when it starts; otherwise
            it notices it when it sends the snapshot.

    Returns:
        False if nothing was changed, because it has no snapshot, or more than one.
    """
    if server.node is None or not server.disk.has_one_snapshot:
        return False
    status = server.node.status()
    if status.snapshot_taking or status.snapshot_receiving or status.snapshot_restoring:
        return False
    if restarts:
        server.kill(power=False)
        server.why_down = "killed, and its snapshot is damaged"
    elif server.disk.record.snapshot is None:
        return False  # the file is one that the server does not use
    server.disk.damage_snapshot(is_noticed=restarts)
    return True


def damage_log(server: SimulatedServer) -> bool:
    """Changes a byte of a server's log. The server has to notice it, and gets an empty disk.

    Returns:
        False if nothing was changed, because the log has only its newest write.
    """
    damage = server.disk.draw_damage_to_log()
    if damage is None:
        return False
    server.kill(power=False)
    server.disk.damage_log(*damage)
    server.happened["damaged logs noticed"] += 1
    server.lose_disk()
    return True
