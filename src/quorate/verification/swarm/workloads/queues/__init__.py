"""The clients of `quorate swarm --queues`: they block, subscribe, consume streams and cache."""
