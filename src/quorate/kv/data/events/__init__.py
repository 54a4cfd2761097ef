"""What leaves the state machine beside replies: events for its node, and published messages."""
