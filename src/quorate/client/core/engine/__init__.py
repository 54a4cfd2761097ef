"""The engine of all Python clients: the only code that finds nodes, checks them and fails over.

Start with `interface`, which describes how a *driver* (the sockets and the clock) runs a *core*
(client logic without I/O). Then read `connections`, through which every core sends its requests.
That module's header introduces its helper classes. `route` holds a core's connection parameters.
"""
