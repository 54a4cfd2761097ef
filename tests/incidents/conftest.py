"""Failures that other systems had, as scenarios that a cluster of this one has to survive.

Each scenario starts with its story: the system, the failure, the source, and how this cluster
behaves instead. Then whole nodes go through it, in virtual time, or as real processes where the
operating system matters. `tests/planted_bugs/test_found_by_scenarios.py` checks that the scenarios
notice the failures.

 1. A node that rejoins, or is cut off in part, deposes the leader: test_elections.py
 2. With PreVote, a node of a lower term never learns the new one: test_elections.py,
    raft/test_dissertation.py
 3. A leader stalls in fsync for ten seconds: test_stalled_disk.py, test_frozen_disk.py
 4. A read is answered with a read index from before a pause: test_reads.py,
    raft/test_dissertation.py
 5. Replies to two clients are crossed after a forward: test_replies.py
 6. "No leader" is the answer to a write that was committed: test_replies.py
 7. All data is lost at every failover, because a new leader starts empty: test_failover.py
 8. A crash comes between applying and recording what was applied: test_failover.py
 9. A node is restarted while it loads a snapshot: test_snapshot_load.py,
    simulated_clusters/test_snapshot_cycle.py
10. A full disk is freed again: test_full_disk.py, server/test_server.py
11. A vote is torn: test_torn_vote.py, storage/test_wal_crash.py
12. Two nodes are started with the same id (moby/swarmkit#1148, logcabin/logcabin#195):
    integration/test_node_identity.py, integration/security/test_bad_peers.py
13. A node is started with another cluster's data: test_other_cluster.py
14. The wall clock of the leader jumps a year ahead: test_clocks.py, test_wall_clock.py
"""
