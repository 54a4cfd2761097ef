"""`CLIENT TRACKING`: tells clients when a key that they may have cached changes."""
