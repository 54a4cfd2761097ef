"""Whether a node can serve its data, and what its clients see when it cannot."""
