"""Options, types and output that several commands share."""
