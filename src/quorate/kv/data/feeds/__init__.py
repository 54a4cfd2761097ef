"""Change feeds: streams to which the machine appends each change below a prefix."""
