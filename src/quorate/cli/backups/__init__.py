"""The commands that save a cluster's data, check it, and make a new cluster from it."""
