"""Commands, replies and data as the log and snapshots hold them."""
