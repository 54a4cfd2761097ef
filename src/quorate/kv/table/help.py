"""The reply to `HELP` of a command that has subcommands."""

from collections.abc import Mapping

from quorate.protocol.replies import Reply, SimpleString


def help_on(command: str, subcommands: Mapping[str, str]) -> Reply:
    """Returns the help as Redis formats it: a sentence for each subcommand, by its syntax."""
    lines = [f"{command} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"]
    for syntax, sentence in {**subcommands, "HELP": "Print this help."}.items():
        lines += [syntax, f"    {sentence}"]
    return [SimpleString(line) for line in lines]
