"""A single client call, independent of its connection: request, encoding, sizes and errors."""
