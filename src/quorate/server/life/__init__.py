"""The life cycle of a node, the same in a server and inside a program: `cycle` describes it."""
