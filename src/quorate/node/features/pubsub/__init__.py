"""Pub/Sub on one node: its subscribers, their replicated counts, and message delivery."""
