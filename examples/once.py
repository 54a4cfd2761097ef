"""Writes that take effect exactly once, with plain redis-py. `quorate.Redis` does this for you.

python once.py KEY 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
"""

import itertools
import sys
import time

import redis

# The replies after which the same request is sent again. A script must not answer with these.
TRY_AGAIN = ("UNKNOWN ", "NOTEXECUTED ", "NOTLEADER ", "TOOMANYSESSIONS ")


class Session:
    """Sends one write at a time. After the error SESSIONEXPIRED, make a new `Session`."""

    def __init__(self, addresses):
        self._nodes = itertools.cycle([redis.from_url(f"redis://{each}") for each in addresses])
        self._node = next(self._nodes)
        self._id = self._until_answered("QUORATE.SESSION")
        self._seq = 0

    def write(self, *command):
        """Returns the reply of the command's only execution."""
        self._seq += 1
        acked = self._seq - 1  # the replies to all earlier writes have arrived
        return self._until_answered("ONCE", self._id, self._seq, acked, *command)

    def _until_answered(self, *request):
        while True:
            try:
                return self._node.execute_command(*request)
            except redis.AuthenticationError:
                raise
            except (redis.ConnectionError, redis.TimeoutError):
                pass  # perhaps executed; resending the same number is safe
            except redis.ResponseError as error:
                if not str(error).startswith(TRY_AGAIN):
                    raise
            self._node = next(self._nodes)
            time.sleep(0.05)


if __name__ == "__main__":
    key, *addresses = sys.argv[1:]
    session = Session(addresses)
    for _ in range(3):
        print(session.write("INCR", key), flush=True)
