"""The node parts that do background work for the cluster, such as running `node.cluster`'s rules.

In the import order, this package is above `node.turn`, and `node.cluster` is below it.
"""
