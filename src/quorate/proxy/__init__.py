"""`quorate proxy`: one Redis that survives failed nodes. `core/` decides; `server` has the I/O."""
