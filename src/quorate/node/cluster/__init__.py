"""A node among the others: members, feature level, clocks, founding, and the peers it accepts."""
