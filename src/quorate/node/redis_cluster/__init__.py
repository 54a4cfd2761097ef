"""`--cluster-enabled`: the cluster as a Redis Cluster with one shard."""
