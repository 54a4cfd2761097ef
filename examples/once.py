"""Writes that take effect exactly once, with plain redis-py. `quorate.Redis` does this for you.

python once.py KEY 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
"""

import itertools
import sys
import time

import redis

# Retry the same request after these errors. Your Lua scripts must not return them.
TRY_AGAIN = ("UNKNOWN ", "NOTEXECUTED ", "NOTLEADER ", "TOOMANYSESSIONS ")


class Session:
    """Sends one write at a time. After a SESSIONEXPIRED error, create a new `Session`."""

    def __init__(self, addresses):
        self._nodes = itertools.cycle([redis.from_url(f"redis://{each}") for each in addresses])
        self._node = next(self._nodes)
        self._id = self._until_answered("QUORATE.SESSION")
        self._seq = 0

    def write(self, *command):
        """Executes the command exactly once, and returns its reply."""
        self._seq += 1
        acked = self._seq - 1  # the replies to all earlier writes have arrived
        return self._until_answered("ONCE", self._id, self._seq, acked, *command)

    def _until_answered(self, *request):
        while True:
            try:
                return self._node.execute_command(*request)
            except redis.AuthenticationError:
                raise
            except redis.ConnectionError, redis.TimeoutError:
                pass  # may have been executed; retrying with the same number is safe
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
