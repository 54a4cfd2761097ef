"""Connections between nodes. `connection` handles one, and `links` maintains all of them."""
