"""A scheduler that runs on several machines. Only its leader schedules jobs.

python leader.py 10.0.0.5:80    # a member, with its own address
python leader.py                # a client, which follows the leader
"""

import sys

from quorate import Clerk, LockLostError


def lead(clerk, held):
    def schedule(t):
        t.require(held)  # a former leader cannot commit, even if it thinks it still leads
        t.list("jobs").push_back(f"scheduled with token {held.token}")

    while not held.wait_lost(1):
        clerk.transaction(schedule)


def run_member(clerk, election, address):
    while True:
        try:
            with election.lead(address) as held:  # waits until this member is elected
                print("leading", flush=True)
                lead(clerk, held)
        except LockLostError:
            print("no longer leading", flush=True)


def run_client(election):
    for leader in election.observe():
        print(f"the leader is {leader.value.decode()}" if leader else "no leader", flush=True)


with Clerk() as clerk:
    election = clerk.election("scheduler", ttl=10)
    if len(sys.argv) > 1:
        run_member(clerk, election, sys.argv[1])
    else:
        run_client(election)
