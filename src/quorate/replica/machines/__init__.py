"""The interfaces that a state machine implements in order to be replicated, and a base class."""
