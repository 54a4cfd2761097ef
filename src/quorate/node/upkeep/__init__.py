"""The parts that work for the cluster. They stand above `turn`, and `node.cluster` below it."""
