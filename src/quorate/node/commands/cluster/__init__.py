"""Quorate's commands about the cluster: its state, its members and backups."""
