"""What changes a whole process: signals, limits, memory and output. Not for embedded nodes."""
