"""The binary formats of commands, replies and data in the log and in snapshots."""
