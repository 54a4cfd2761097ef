"""Tables in Markdown. A cell is named by the first cell of its row and by its column's heading."""

import re
from collections.abc import Iterable, Sequence

Cells = dict[tuple[str, str], str]
TABLE = r"(?:^\|.*\|\n)+"


def format_table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    head, *body = [f"| {' | '.join(cells)} |".replace("  ", " ") for cells in (headings, *rows)]
    return "\n".join([head, f"|{'---|' * len(headings)}", *body])


def read_cells(text: str) -> Cells:
    """Returns the cells of all tables in a text. Of several with one name, the first counts."""
    cells: Cells = {}
    for table in re.findall(TABLE, text, re.MULTILINE):
        headings, _, *rows = _split(table)
        for name, *row in rows:
            for heading, cell in zip(headings[1:], row, strict=True):
                cells.setdefault((name, heading), cell)
    return cells


def replace_cells(text: str, cells: Cells) -> str:
    """Returns the text with these cells in its tables."""

    def replace(table: re.Match[str]) -> str:
        headings, _, *rows = _split(table[0])
        for row in rows:
            for column, heading in enumerate(headings[1:], start=1):
                row[column] = cells.get((row[0], heading), row[column])
        return format_table(headings, rows) + "\n"

    return re.sub(TABLE, replace, text, flags=re.MULTILINE)


def _split(table: str) -> list[list[str]]:
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines()]
