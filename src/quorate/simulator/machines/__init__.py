"""The simulated environment in which a node runs: time, network, disks and processes."""
