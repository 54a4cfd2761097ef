"""Moves data in and out: the files of Redis, its stream of changes, and JSON Lines. No I/O."""
