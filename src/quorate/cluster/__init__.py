"""Cluster-wide rules: membership, feature level, clocks, bootstrap, and which peers to accept."""
