"""The key/value state machine: its data, its commands, and their formats."""
