"""The commands on streams and their consumer groups."""
