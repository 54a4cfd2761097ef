"""The geo commands. A position is a score of a sorted set."""
