"""The commands on hashes, and on the times to live of their fields."""
