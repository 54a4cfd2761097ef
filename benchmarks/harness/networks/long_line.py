"""The line of a `Host` that delays and loses packets: run as a program on the switch.

It copies packets between the host's port and the switch, in both directions. Linux has `netem` for
this, but many kernels are built without it.

    long_line.py eth0                 on the host first: what it sends are whole packets then
    long_line.py PORT DELAY_MS LOSS   on the switch
"""

import array
import contextlib
import fcntl
import heapq
import itertools
import os
import random
import select
import socket
import struct
import subprocess
import sys
import time

_TUNSETIFF = 0x400454CA
_IFF_TAP_WITHOUT_HEADER = 0x1002
_ALL_PROTOCOLS = 3
_SIOCETHTOOL = 0x8946
_TRANSMIT_CHECKSUMS = 0x17  # ETHTOOL_STXCSUM
_SEGMENTATION = 0x1F  # ETHTOOL_STSO
_LONGEST_FRAME = 65536


def send_whole_packets(device: str) -> None:
    """Has the kernel cut what this device sends into packets, and complete their checksums."""
    with socket.socket() as any_socket:
        for offload in (_TRANSMIT_CHECKSUMS, _SEGMENTATION):
            off = array.array("I", [offload, 0])
            request = struct.pack("16sP", device.encode(), off.buffer_info()[0])
            fcntl.ioctl(any_socket, _SIOCETHTOOL, request)


def main(port: str, delay_ms: str, loss: str) -> None:
    """Copies frames until it is killed."""
    delay_s, rng = float(delay_ms) / 1000, random.Random(port)
    tap = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    name = f"{port}-line"
    fcntl.ioctl(tap, _TUNSETIFF, struct.pack("16sH", name.encode(), _IFF_TAP_WITHOUT_HEADER))
    host = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ALL_PROTOCOLS))
    host.bind((port, 0))
    host.setblocking(False)
    for command in (f"ip link set {port} nomaster", f"ip link set {name} master switch up"):
        subprocess.run(command.split(), check=True)
    print("ready", flush=True)
    numbers = itertools.count()
    under_way: list[tuple[float, int, int, bytes]] = []
    while True:
        now = time.perf_counter()
        while under_way and under_way[0][0] <= now:
            _, _, to, frame = heapq.heappop(under_way)
            with contextlib.suppress(OSError):  # a full queue, as of a slow line, loses packets
                os.write(to, frame)
        wait_s = under_way[0][0] - now if under_way else None
        readable, _, _ = select.select([tap, host.fileno()], [], [], wait_s)
        for source in readable:
            if source == tap:
                frame, to = os.read(tap, _LONGEST_FRAME), host.fileno()
            else:
                frame, sender = host.recvfrom(_LONGEST_FRAME)
                if sender[2] == socket.PACKET_OUTGOING:
                    continue  # what this program has sent itself
                to = tap
            if rng.random() >= float(loss):
                heapq.heappush(under_way, (time.perf_counter() + delay_s, next(numbers), to, frame))


if __name__ == "__main__":
    if len(sys.argv) == 2:
        send_whole_packets(sys.argv[1])
    else:
        main(*sys.argv[1:])
