"""`quorate demo`: kills real servers while clients write, then checks every write."""
