"""The follower's side of Raft: accepts entries and snapshots, sends requests to the leader."""
