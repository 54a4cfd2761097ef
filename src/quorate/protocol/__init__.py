"""What clients and nodes share: replies, addresses, feature levels and the status of a node."""
