"""Converts between coordinates and sorted set scores, using Redis's geohash encoding.

The map is halved 26 times in both directions. A score interleaves the bits of the column and the
row, so each larger cell is a contiguous range of scores. This module must not be compiled;
`trigonometry` explains why.
"""

from typing import NamedTuple

MAX_LONGITUDE = 180.0
MAX_LATITUDE = 85.05112878
"""The latitude at the edge of a square Mercator map."""
MAX_DEPTH = 26

Position = tuple[float, float]
"""Longitude and latitude in degrees."""

_ALPHABET = b"0123456789bcdefghjkmnpqrstuvwxyz"


def _interleave(column: int, row: int) -> int:
    return int(f"{column:b}", 4) << 1 | int(f"{row:b}", 4)


def _number(degrees: float, limit: float, depth: int) -> int:
    """Returns a column or row. As in Redis, the upper limit itself lies just beyond the map."""
    return int((degrees + limit) / (2 * limit) * (1 << depth))


def _edges(number: int, limit: float, depth: int) -> tuple[float, float]:
    size = 2 * limit / (1 << depth)
    return number * size - limit, (number + 1) * size - limit


def _middle(number: int, limit: float, depth: int) -> float:
    low, high = _edges(number, limit, depth)
    return (low + high) / 2 if low < limit else limit


class Cell(NamedTuple):
    """A cell of the grid formed by halving the map `depth` times in both directions."""

    column: int
    row: int
    depth: int

    @property
    def longitudes(self) -> tuple[float, float]:
        return _edges(self.column, MAX_LONGITUDE, self.depth)

    @property
    def latitudes(self) -> tuple[float, float]:
        return _edges(self.row, MAX_LATITUDE, self.depth)

    @property
    def middle(self) -> Position:
        column, row, depth = self
        return _middle(column, MAX_LONGITUDE, depth), _middle(row, MAX_LATITUDE, depth)

    @property
    def scores(self) -> tuple[float, float]:
        """The first score in the cell, and the first score after it."""
        bits, shift = _interleave(self.column, self.row), 2 * (MAX_DEPTH - self.depth)
        return float(bits << shift), float(bits + 1 << shift)

    def moved(self, east: int, north: int) -> Cell:
        """Returns a neighbour; at an edge of the map, it wraps around."""
        column, row, depth = self
        return Cell(
            (column + east) % (1 << depth) if east else column,
            (row + north) % (1 << depth) if north else row,
            depth,
        )

    def quarters(self) -> list[Cell]:
        """Returns the cell's four quarters, in score order."""
        column, row, depth = self
        return [Cell(2 * column + n // 2, 2 * row + n % 2, depth + 1) for n in range(4)]


def cell_at(position: Position, depth: int) -> Cell:
    longitude, latitude = position
    return Cell(
        _number(longitude, MAX_LONGITUDE, depth), _number(latitude, MAX_LATITUDE, depth), depth
    )


def score_at(position: Position) -> float:
    return cell_at(position, MAX_DEPTH).scores[0]


def position_of(score: float) -> Position:
    """Returns the centre of a score's cell. Out-of-range scores decode as in Redis on x86-64."""
    if not 0.0 <= score < 2.0**64:
        score = int(max(score, -(2.0**63))) % 2**64 if score < 0 else 0
    digits = bin(int(score) | 1 << 64)  # "0b1" and 64 bits
    return (
        _middle(int(digits[3::2], 2), MAX_LONGITUDE, MAX_DEPTH),
        _middle(int(digits[4::2], 2), MAX_LATITUDE, MAX_DEPTH),
    )


def standard_geohash(position: Position) -> bytes:
    """Returns an 11-character geohash ending in 0. Unlike scores, it covers the poles."""
    longitude, latitude = position
    bits = _interleave(
        _number(longitude, MAX_LONGITUDE, MAX_DEPTH), _number(latitude, 90.0, MAX_DEPTH)
    )
    return bytes([_ALPHABET[bits >> shift & 31] for shift in range(47, 0, -5)]) + b"0"
