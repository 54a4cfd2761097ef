"""The follower's side of Raft: accepting entries and snapshots, and making leader requests."""
