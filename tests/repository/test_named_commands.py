"""Advice names only commands and options that exist: in errors, findings, help and the manual.

`CONFIG SET timeout` pointed to an option of `quorate serve` that there never was.
"""

import ast
import functools
import re
from pathlib import Path

import click
import pytest

from quorate.cli.main import cli

pytestmark = pytest.mark.long

ROOT = Path(__file__).parents[2]
OPTION = re.compile(r"(?<![\w-])--[a-z][a-z-]*[a-z]\b(?![-{])")
COMMAND_LINE = re.compile(r"(?:`|\n *(?:\$ )?)quorate ([a-z][^`|;\n]*)")
FOREIGN_COMMAND_LINE = re.compile(r"`(?!quorate )[a-z][\w-]* --[^`]*`")
OF_OTHER_PROGRAMS = {
    "--enable-optimizations",  # Python
    "--force-reinstall",  # pip
    "--no-deps",  # pip
    "--requirepass",  # Redis
    "--sparse",  # tar
}


@functools.cache
def commands():
    """Returns the options of each command and group, by its words."""
    found = {}

    def add(words, command):
        context = click.Context(command)
        options = command.get_params(context)
        found[words] = {name for each in options for name in (*each.opts, *each.secondary_opts)}
        if isinstance(command, click.Group):
            for name in command.list_commands(context):
                add((*words, name), command.get_command(context, name))

    add((), cli)
    return found


def text_of(node):
    if isinstance(node, ast.JoinedStr):
        return "".join(
            part.value if isinstance(part, ast.Constant) else "{}" for part in node.values
        )
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else None


def texts_below(node):
    if (text := text_of(node)) is not None:
        yield text
    else:
        for child in ast.iter_child_nodes(node):
            yield from texts_below(child)


@functools.cache
def texts_of_the_source():
    sources = {path: path.read_text() for path in (ROOT / "src/quorate").rglob("*.py")}
    return [
        (path.name, text)
        for path, source in sources.items()
        if "`quorate" in source or OPTION.search(source)
        for text in texts_below(ast.parse(source))
    ]


def unwrapped(text):
    """Joins the lines of whatever stands between backticks, but not those of a block of code."""
    return re.sub(r"`[^`]+`", lambda code: " ".join(code[0].split()), text.replace("```", ""))


def mistakes_in(line):
    """Yields the words of a command line that `quorate` would not know."""
    path = ()
    for word in line.split():
        is_group = any(words[:-1] == path for words in commands() if words)
        if not is_group or not re.fullmatch("[a-z-]+", word) or word.startswith("-"):
            break
        if (path := (*path, word)) not in commands():
            yield word
            return
    if "{}" not in line.split()[: len(path) + 1]:
        yield from set(OPTION.findall(line)) - commands()[path]


def test_command_lines_are_known():
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    texts = [(page.name, page.read_text().replace("\\\n", "")) for page in pages]
    mistakes = [
        f"{name}: {word} in `quorate {line}`"
        for name, text in (*texts, *texts_of_the_source())
        for line in COMMAND_LINE.findall(unwrapped(text))
        for word in mistakes_in(line)
    ]
    assert mistakes == []


def test_options_in_the_source_belong_to_some_command():
    known = set().union(*commands().values(), OF_OTHER_PROGRAMS)
    named = {
        (name, option)
        for name, text in texts_of_the_source()
        if " " in text  # a sentence, not an argument for a subprocess
        for option in OPTION.findall(FOREIGN_COMMAND_LINE.sub("", text))
    }
    assert {(name, option) for name, option in named if option not in known} == set()
