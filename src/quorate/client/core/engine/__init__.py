"""The engine under all Python clients. It is the only code that finds, checks and leaves nodes.

Start with `interface`, which describes how a driver runs a core. Then read `connections`: every
core uses it to send requests, and its header introduces the classes that it is built from. A
`route` says where the connections of a core lead.
"""
