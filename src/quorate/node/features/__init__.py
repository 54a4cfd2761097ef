"""The features that a first reader may skip. Each is a node part with its own commands."""
