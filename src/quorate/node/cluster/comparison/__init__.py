"""Compares a node's replica with those of the other members, and decides which side differs."""
