"""Programs that work on a cluster from outside: import, benchmark, and a local cluster."""
