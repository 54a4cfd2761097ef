"""The calls of the program in which a node is embedded."""
