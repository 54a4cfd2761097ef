"""What a command is: how a node command is defined, and how a call becomes a request."""
