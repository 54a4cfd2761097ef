"""Geospatial commands. Positions are stored as scores in a sorted set."""
