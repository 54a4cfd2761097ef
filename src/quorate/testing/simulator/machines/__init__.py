"""The simulated world below a node: time, network, disks and processes."""
