"""What a replica computes in order to be compared with others; none of it is replicated state."""
