"""What the proxy knows about particular job libraries, where no general rule is enough.

Each library has one module, which implements `rules.JobRules`. The rest of the proxy asks
`libraries.JobLibraries`, and names no library. BullMQ needs no rules. `tests/proxy/libraries`
tests each rule with the real library.
"""
