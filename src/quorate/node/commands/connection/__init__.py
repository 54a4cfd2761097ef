"""The commands that set or use the state of one connection."""
