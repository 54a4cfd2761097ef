"""The data commands, with one module or package per family. `sets.basic` is a short example.

Commands *charge* for their work with `Context.spend`, in deterministic units called *steps* (see
`kv.work`). The `*_STEPS` constants are such costs. A *pause point* lets the node do other work
during a long command.
"""
