"""What must hold in a simulated run: invariants, and the histories of its clients."""
