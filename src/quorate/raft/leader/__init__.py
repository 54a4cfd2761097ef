"""What only a leader does and knows. Begin with `leader`."""
