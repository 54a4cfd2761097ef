"""The state machine's output other than replies: events for the node, and published messages."""
