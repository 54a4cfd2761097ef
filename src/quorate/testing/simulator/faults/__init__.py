"""Fault injection for simulated runs, including upgrades and membership changes."""
