"""What only a follower does: accept entries and snapshots, and send requests to the leader."""
