"""The commands with which Quorate's own clients continue on another node."""
