"""The logic for reading change feeds, without I/O. The public API is in `client.clerk.feeds`.

A *feed* is a stream in which the cluster records the changes to the keys under a prefix.

Work that takes several commands is written as a *plan*: a generator that yields `Operation`s. The
code that runs the plan sends back each result, or throws the operation's `ClerkError` into the
generator. Threads, asyncio tasks and the simulator all run the same plans. No change is lost if a
plan fails or is dropped, because the next plan continues at the same position.
"""
