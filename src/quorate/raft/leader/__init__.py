"""The leader's side of Raft. Start reading at `leader`."""
