"""The engine under all Python clients: the only code that finds, greets and leaves nodes.

Begin with `interface`, which is how a driver runs a core, and `connections`, which every core has.
A `route` says where its connections lead.
"""
