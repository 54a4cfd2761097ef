"""The keys of one run of `quorate bench`, which must not harm other data or outlast the run.

Their prefix is random. Each is created with a time to live, and later writes only replace the value
of an existing key. So the keys disappear after a kill too, and no late write can bring one back.
"""

import asyncio
import random
import secrets
from collections.abc import Iterator, Sequence
from itertools import cycle

from quorate.cli.bench.plan import Plan
from quorate.client.connection.access import Access
from quorate.client.connection.ask import AccessRefusedError, NoAnswerError, ask
from quorate.wire.resp_client import encode_command

_KEYS_PER_DELETION = 1000
_RETRY_S = 0.1


class BenchKeys:
    """Encodes the commands that create, use and remove the keys.

    Attributes:
        prefix: the common prefix of the keys.
        value: the value of every key.
        created: the number of keys that may exist.
    """

    def __init__(self, plan: Plan) -> None:
        self.prefix = f"quorate-bench:{secrets.token_hex(6)}:"
        self.value = secrets.token_bytes(plan.value_bytes)
        self.created = 0
        self._plan = plan
        self._format = self.prefix.encode() + b"%d"

    def creations(self) -> Iterator[bytes]:
        """Yields the `SET` that creates each key."""
        time_to_live_s = self._plan.time_to_live_s
        for number in range(self._plan.keys):
            self.created = number + 1
            yield encode_command(b"SET", self._format % number, self.value, b"EX", time_to_live_s)

    def commands(self, name: str) -> Iterator[bytes]:
        """Yields `SET`s or `GET`s of random keys, without end."""
        rest = (self.value, b"XX", b"KEEPTTL") if name == "SET" else ()
        draw, keys = random.Random().random, self._plan.keys
        while True:
            yield encode_command(name, self._format % int(draw() * keys), *rest)

    def reply_to(self, name: str) -> bytes:
        return b"OK" if name == "SET" else self.value

    async def remove(self, servers: Sequence[str], access: Access) -> str:
        """Removes the keys through any of the nodes. Returns the error; empty on success."""
        loop = asyncio.get_running_loop()
        timeout_s = self._plan.timeout_s
        others = cycle(servers)
        server = next(others)
        deadline = loop.time() + timeout_s
        while self.created:
            first = max(0, self.created - _KEYS_PER_DELETION)
            keys = [self._format % number for number in range(first, self.created)]
            try:  # half of the time is left for another node
                reply = await ask(server, b"DEL", *keys, timeout_s=timeout_s / 2, access=access)
            except AccessRefusedError as error:
                return str(error)
            except NoAnswerError as error:
                problem = str(error)
            else:
                if isinstance(reply, int):
                    self.created, deadline = first, loop.time() + timeout_s
                    continue
                problem = f"{server} answers {reply!s}"
            if loop.time() >= deadline:
                return problem
            server = next(others)
            await asyncio.sleep(_RETRY_S)
        return ""
