"""The `quorate` command-line interface, which parses arguments and prints results.

`main` looks a command up in `command_table`, and only then imports the module named after that
command. Commands that share code are grouped in a package. `common/` contains code for all of them.
"""
