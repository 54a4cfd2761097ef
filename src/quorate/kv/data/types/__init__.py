"""The value types other than strings: lists, hashes, sets, sorted sets and streams."""
