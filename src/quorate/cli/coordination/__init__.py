"""`quorate lock`, `watch` and `feed`."""
