"""`quorate serve` and its options."""
