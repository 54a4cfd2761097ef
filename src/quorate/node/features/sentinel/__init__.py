"""What Redis Sentinel clients see: the master that a node names, and the commands."""
