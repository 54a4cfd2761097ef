"""Checks Python values against annotations, and serializes them without loss.

Checking and encoding are independent. A value is encoded according to its runtime type, and
annotations only decide which of the user's classes are allowed. A value that contradicts its
annotation, such as an int in a float attribute, is therefore restored exactly, and a restored node
behaves like one that kept running.

Unlike pickle, decoding imports nothing and calls no user-defined constructor.
"""
