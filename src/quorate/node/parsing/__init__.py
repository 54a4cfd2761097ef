"""From the arguments of a call to its definition and its request. Parsing changes nothing."""
