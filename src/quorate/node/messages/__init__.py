"""Publish and subscribe on one node: its subscribers, their counts in the log, and delivery."""
