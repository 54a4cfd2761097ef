"""The process of a server: signals, memory, output and log."""
