"""`quorate up`: a cluster on this machine. Tests and benchmarks also use its `LocalCluster`."""
