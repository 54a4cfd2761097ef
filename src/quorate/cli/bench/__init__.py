"""`quorate bench`."""
