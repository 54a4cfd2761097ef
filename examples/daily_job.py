"""Publishes one sales report a day. Cron starts this on five machines at the same time.

python daily_job.py 2026-12-27 < sales.txt
"""

import sys

from quorate import Clerk

key = f"report:{sys.argv[1]}"

# The other machines wait here. If the holder dies, the next one finds no report, and takes over.
with Clerk() as clerk, clerk.lock("daily-report", ttl=10) as held:
    if clerk.get_or_none(key) is not None:
        print("already published")
    else:
        print("working", flush=True)
        total = sum(int(line) for line in sys.stdin)

        def publish(t):
            t.require(held)  # a machine that was too slow and lost the lock cannot commit
            t.put(key, str(total))  # the result also marks this day as done

        clerk.transaction(publish)
        print("published")
