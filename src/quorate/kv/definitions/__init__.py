"""How a command is defined: syntax, flags, permissions, and the context in which it runs."""
