"""`quorate torture`: injects faults into real servers, and checks the replies that clients got."""
