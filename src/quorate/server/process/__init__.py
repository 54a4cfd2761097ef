"""Process-wide setup of signals, limits, memory and output. Embedded nodes do not use it."""
