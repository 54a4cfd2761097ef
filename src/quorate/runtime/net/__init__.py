"""Names, ports and TCP connections of the operating system."""
