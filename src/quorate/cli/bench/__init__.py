"""`quorate bench`: measures the throughput and latency of a cluster or a disk."""
