"""A request from its parsing, through its submission, to its outcome or its timeout."""
