"""A service that reloads its configuration as soon as it changes.

quorate feed create config:    # once
python configuration.py
"""

import math

from quorate import Clerk


def apply(values):
    host = values.get(b"config:host", b"localhost").decode()
    port = values.get(b"config:port", b"5432").decode()
    print(f"using the database at {host}:{port}", flush=True)


# Keep the last configuration during an outage. By default, the mirror raises an error after 30 s.
with Clerk() as clerk, clerk.mirror("config:", max_age=math.inf) as config:
    while True:
        values, position = config.snapshot()  # never contains a partial transaction
        apply(values)
        config.wait_for_change(since=position)  # also sees a change made during `apply`
