"""The commands about a connection, a node or the cluster. `kv.commands` has those on the data.

Each module has a `NodeFamily`, and `catalogue` lists them. A command is one definition:

    @CONNECTION.command("QUIT", "fast noscript no_auth", "Ends the connection.", Trait.NOT_QUEUED)
    def quit_(context):
        context.close()
        return OK

The traits (`node.traits`) follow syntax, flags and summary. The function gets a `NodeContext`
and the arguments as bytes; if the syntax has optional ones, it takes any number. It returns a
reply, a request or a wait (`CommandResult`), or raises a `RefusedError`.

A command that takes a password also needs a rule in `calls.shown_arguments`, which hides
passwords from `SLOWLOG` and `MONITOR`. Those rules go by name, because they also have to work
inside a batch that cannot be parsed.
"""
