"""`quorate shell`."""
