"""The node's background work: it runs the rules of `quorate.cluster`, and notices outages."""
