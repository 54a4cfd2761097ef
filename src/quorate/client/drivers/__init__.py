"""The drivers of `core.pipelines`: they perform its steps over a *link*, a connection to one node.

`quorate.Redis` uses them for everything, with links of redis-py. The Clerks use them for waiting
calls and subscriptions, with links of their own.
"""
