"""Runs a cluster as child processes on this machine, for `quorate up` and for tests."""
