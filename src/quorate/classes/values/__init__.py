"""Checks Python values against annotations, and encodes them so that they come back unchanged.

The two jobs are separate. A value is encoded by the type that it has, and annotations only decide
which of the user's classes are allowed. So a value that contradicts its annotation, such as an int
in a float attribute, is restored exactly, and a restored node behaves like one that ran on.

Unlike pickle, decoding imports nothing and calls no constructor of the user's.
"""
