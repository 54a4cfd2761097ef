"""The `quorate` command: it parses and prints.

`main` finds a command in `command_table`, and imports its module only then. That module has the
command's name. Commands that share code are in a folder, and `common/` has what all may use.
"""
