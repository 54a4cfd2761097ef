"""The decisions behind locks, elections and change feeds, without any I/O."""
