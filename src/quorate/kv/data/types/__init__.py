"""The types of values beside strings: lists, hashes, sets, sorted sets and streams."""
