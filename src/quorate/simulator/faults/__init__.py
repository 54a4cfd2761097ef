"""Fault injection for simulated runs, including membership changes."""
