"""`quorate up`: a cluster on this machine, in the foreground."""
