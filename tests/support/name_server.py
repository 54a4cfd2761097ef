"""A name server for tests between machines. Run as a program, this module is the server.

    names = NameServer(network.hosts[3])      # runs there, on port 53
    names.serve(*network.hosts[:3])           # which ask it from now on, and know no other names
    names.tell({"n1.test": "10.77.0.1 fd77::1", "n2.test": "silent"})

All other names do not exist. A question for a `silent` name gets no answer, and one for a `broken`
name gets an error. `after:2` delays the answer by 2 s.
"""

import socket
import struct
import subprocess
import sys
import threading
from ipaddress import ip_address
from pathlib import Path

NO_ERROR, FAILED, NO_SUCH_NAME = 0, 2, 3
VERSIONS = {1: 4, 28: 6}  # of the addresses that records of type A and AAAA hold


class NameServer:
    """Runs on a host until the network ends.

    Args:
        host: where it runs.
    """

    def __init__(self, host):
        self._address = host.address
        self._names = host.directory / "names"
        self._names.write_text("")
        running = host.start(sys.executable, "-P", __file__, self._names, stdout=subprocess.PIPE)
        assert running.stdout.readline() == b"ready\n"

    def serve(self, *hosts):
        """Makes it the only name server of these hosts."""
        for host in hosts:
            host.resolver_file.write_text(f"nameserver {self._address}\n")
            host.hosts_file.write_text("127.0.0.1 localhost\n")

    def tell(self, names):
        """Answers these names from now on, and no others."""
        lines = "".join(f"{name} {answer}\n" for name, answer in names.items())
        changed = self._names.with_suffix(".new")
        changed.write_text(lines)
        changed.replace(self._names)


def run(names: Path) -> None:
    """Serves the names in a file, which is read again for each question."""
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("", 53))
        print("ready", flush=True)
        while True:
            question, client = server.recvfrom(512)
            table = dict(line.split(maxsplit=1) for line in names.read_text().splitlines())
            delay_s, reply = reply_to(question, table)
            if reply:
                threading.Timer(delay_s, server.sendto, (reply, client)).start()


def reply_to(question: bytes, names: dict[str, str]) -> tuple[float, bytes]:
    """Returns when to reply, and the reply; it is empty if there is none (RFC 1035 §4)."""
    labels, end = [], 12
    while length := question[end]:
        labels.append(question[end + 1 : end + 1 + length].decode().lower())
        end += 1 + length
    (kind,) = struct.unpack_from("!H", question, end + 1)
    code, delay_s, addresses = NO_ERROR, 0.0, []
    for word in names.get(".".join(labels), "unknown").split():
        if word == "silent":
            return 0, b""
        if word in ("unknown", "broken"):
            code = NO_SUCH_NAME if word == "unknown" else FAILED
        elif word.startswith("after:"):
            delay_s = float(word.removeprefix("after:"))
        elif ip_address(word).version == VERSIONS.get(kind):
            addresses.append(ip_address(word).packed)
    header = question[:2] + struct.pack("!HHHHH", 0x8180 | code, 1, len(addresses), 0, 0)
    records = [
        struct.pack("!HHHIH", 0xC00C, kind, 1, 0, len(address)) + address for address in addresses
    ]
    return delay_s, header + question[12 : end + 5] + b"".join(records)


if __name__ == "__main__":
    run(Path(sys.argv[1]))
