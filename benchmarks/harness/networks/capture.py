"""Writes all packets of its network name space to a file, until it is killed."""

import socket
import sys
from pathlib import Path

_ALL_PROTOCOLS = 3  # ETH_P_ALL

if __name__ == "__main__":
    with (
        socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ALL_PROTOCOLS)) as packets,
        Path(sys.argv[1]).open("wb", buffering=0) as file,
    ):
        packets.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2**24)
        print("ready", flush=True)
        while True:
            packet, address = packets.recvfrom(2**17)
            if address[2] != socket.PACKET_OUTGOING:  # each passes a switch in and out
                file.write(packet)
