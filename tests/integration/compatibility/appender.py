"""A program that appends until its standard input ends, with the Clerk of any release.

    python -m tests.integration.compatibility.appender CLIENT SERVERS KEY...

It prints the number of each acknowledged append. Its elements are those of a `Ledger`.
"""

import itertools
import select
import sys

from quorate import Clerk

PAUSE_S = 0.004
CALL_TIMEOUT_S = 120


def main(client, servers, *keys):
    with Clerk(servers.split(",")) as clerk:
        for number, key in enumerate(itertools.cycle(keys)):
            clerk.append(key, f"{client}.{number};", timeout=CALL_TIMEOUT_S)
            print(number, flush=True)
            if select.select([sys.stdin], [], [], PAUSE_S)[0]:
                return


if __name__ == "__main__":
    main(*sys.argv[1:])
