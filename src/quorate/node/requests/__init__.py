"""Requests that need other nodes, from their submission to their reply."""
