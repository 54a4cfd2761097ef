"""Tools that work on a cluster from outside: data import, benchmarking and local clusters."""
