"""Files and directories of the operating system."""
