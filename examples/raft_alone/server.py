"""A notebook replicated on three servers with `quorate.raft`, UDP and SQLite.

Run `python server.py 1`, `2` and `3` in three terminals. A line that you type in the leader's
terminal appears in all three. Enter an empty line on any server to read the line count.
"""

import os
import random
import select
import socket
import sys
import time

from msgspec import msgpack, structs
from storage import Storage

from quorate.codec.errors import DecodeError
from quorate.codec.peer import decode_message, encode_message
from quorate.raft import (
    Configuration,
    EntryKind,
    Events,
    Member,
    NodeId,
    PeerMessage,
    Raft,
    Ready,
    ReceivedChunk,
    Settings,
)

ADDRESSES = {1: ("127.0.0.1", 7511), 2: ("127.0.0.1", 7512), 3: ("127.0.0.1", 7513)}
SENDERS = {address: NodeId(node) for node, address in ADDRESSES.items()}
MAX_DATA_BYTES = 8192  # so that each message fits into a datagram
SETTINGS = Settings(max_append_bytes=MAX_DATA_BYTES, max_chunk_bytes=MAX_DATA_BYTES)
ENTRIES_PER_SNAPSHOT = 1000


def now() -> int:
    return time.monotonic_ns() // 1000


class Server:
    def __init__(self, me: NodeId) -> None:
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind(ADDRESSES[me])
        members = Configuration(voters=tuple(Member(node) for node in sorted(SENDERS.values())))
        self.storage = Storage(f"notebook-{me}.db", members)
        self.raft = Raft(
            me,
            durable=self.storage.load(),
            settings=SETTINGS,
            rng=random.Random(),
            now=now(),
            first_request_id=self.storage.starts << 40,  # above all ids used before this start
        )
        self.lines: list[bytes] = []  # the replicated state
        self.last_applied = 0
        self.read_indexes: list[int] = []  # the log index that each pending read waits for
        self.incoming = bytearray()  # the chunks of a snapshot from the leader
        self.typed = b""  # an incomplete input line

    def run(self) -> None:
        while True:
            deadline = self.raft.deadline()
            timeout_s = None if deadline is None else max(deadline - now(), 0) / 1e6
            readable, _, _ = select.select([self.socket, sys.stdin], [], [], timeout_s)
            if self.socket in readable:
                self.receive()
            if sys.stdin in readable:
                self.read_input()
            self.raft.wake(now())
            while True:
                self.apply(self.raft.take_events(now()))
                ready = self.raft.take_ready(now())
                self.perform(ready)
                if not (ready.write or ready.received):  # a finished write leads to more work
                    break
            self.compact()

    def receive(self) -> None:
        data, address = self.socket.recvfrom(65536)
        try:
            sender, message = SENDERS[address], decode_message(data)
        except KeyError, DecodeError:
            print(f"ignoring a datagram from {address}", file=sys.stderr)
        else:
            self.raft.receive(sender, message, now())

    def read_input(self) -> None:
        data = os.read(sys.stdin.fileno(), 4096)
        if not data:
            sys.exit()
        *lines, self.typed = (self.typed + data).split(b"\n")
        for line in lines:
            if not line:
                self.raft.read(0, now())  # all reads are identical, so they share ticket 0
            elif len(line) > MAX_DATA_BYTES:
                print(f"refused: a line has at most {MAX_DATA_BYTES} bytes")
            elif self.raft.propose(line, now()) is None:
                print(f"refused: the leader is {self.raft.leader or 'unknown'}")

    def apply(self, events: Events) -> None:
        if events.snapshot:
            self.lines = msgpack.decode(self.storage.snapshot)
            self.last_applied = events.snapshot.index
            self.raft.snapshot_restored(self.last_applied, now())
            print(f"restored {len(self.lines)} lines")
        for entry in events.committed:
            self.last_applied = entry.index
            if entry.kind is EntryKind.DATA:
                self.lines.append(entry.data)
                print(f"{len(self.lines)}: {entry.data.decode(errors='replace')}")
            elif entry.term == self.raft.current_term:  # a leader's first entry
                print(f"the leader is {self.raft.leader}")
        self.read_indexes += [read.index for read in events.reads]
        while self.read_indexes and self.read_indexes[0] <= self.last_applied:
            del self.read_indexes[0]
            print(f"there are {len(self.lines)} lines")

    def perform(self, ready: Ready) -> None:
        for envelope in ready.messages:
            self.send(envelope.to, envelope.message)
        for chunk in ready.chunks:
            request = chunk.request
            if request.snapshot == self.raft.snapshot:  # otherwise Raft sends the newer snapshot
                data = self.storage.snapshot[request.offset : request.offset + chunk.length]
                self.send(chunk.to, structs.replace(request, data=data))
        if ready.write:
            self.storage.write(ready.write)  # a write error must crash the process
            self.raft.persisted(ready.write.number, now())
        for received in ready.received:
            self.collect(received)

    def send(self, to: NodeId, message: PeerMessage) -> None:
        try:
            self.socket.sendto(encode_message(message), ADDRESSES[to])
        except OSError as error:  # Raft retries lost messages
            print(f"cannot send to server {to}: {error}", file=sys.stderr)

    def collect(self, received: ReceivedChunk) -> None:
        request = received.request
        self.incoming[request.offset :] = request.data
        if len(self.incoming) == request.size:
            self.storage.save_snapshot(request.snapshot, bytes(self.incoming))
        self.raft.chunk_written(received, len(self.incoming), now())

    def compact(self) -> None:
        if self.last_applied >= self.raft.snapshot.index + ENTRIES_PER_SNAPSHOT:
            metadata = self.raft.snapshot_metadata(self.last_applied)
            self.storage.save_snapshot(metadata, msgpack.encode(self.lines))
            self.raft.compact(metadata, len(self.storage.snapshot), now())


if __name__ == "__main__":
    Server(NodeId(int(sys.argv[1]))).run()
