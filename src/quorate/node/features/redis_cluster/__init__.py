"""`--cluster-enabled`, which presents the cluster as a Redis Cluster with one shard."""
