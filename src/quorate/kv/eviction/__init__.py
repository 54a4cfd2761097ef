"""Evicts keys at `maxmemory`. Only replicated state decides, so all nodes evict the same keys."""
