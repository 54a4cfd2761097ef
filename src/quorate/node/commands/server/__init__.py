"""Redis's commands about a server: its state, settings, users and monitoring."""
