"""`quorate import` and `quorate export`."""
