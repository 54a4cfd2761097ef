"""Geometry for geo searches: distances, search areas, and the geohash cells that cover an area.

Floating-point operations are done in the same order as in Redis, so that results round identically.
This module must not be compiled; `trigonometry` explains why.
"""

from math import pi, sqrt

from quorate.kv.commands.geo.geohash import (
    MAX_DEPTH,
    MAX_LATITUDE,
    MAX_LONGITUDE,
    Cell,
    Position,
    cell_at,
)
from quorate.kv.commands.geo.trigonometry import arcsine, cosine, sine

_EARTH_RADIUS_M = 6372797.560856
_HALF_EQUATOR_M = 20037726.37
_DEGREE = pi / 180
_ROUNDING_M = 1.0
"""An upper bound on the rounding error of any distance."""

_DIRECTIONS = ((0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1))
"""Offsets to the east and north, in the order in which Redis returns unsorted results."""


def distance_m(one: Position, other: Position) -> float:
    """Returns the distance on a sphere, by the haversine formula."""
    start, end = one[1] * _DEGREE, other[1] * _DEGREE
    east = sine((other[0] * _DEGREE - one[0] * _DEGREE) / 2)
    if not east:
        return _EARTH_RADIUS_M * abs(end - start)
    north = sine((end - start) / 2)
    square = north * north + cosine(start) * cosine(end) * east * east
    return 2 * _EARTH_RADIUS_M * arcsine(sqrt(square) if square < 1.0 else 1.0)


class Area:
    """A circle or a box.

    Args:
        centre: its longitude and latitude.
        lengths: the radius, or width and height.
        unit_m: the unit of the lengths, in metres.
    """

    def __init__(self, centre: Position, lengths: list[float], unit_m: float) -> None:
        self._centre = centre
        self.is_box = len(lengths) == 2
        if self.is_box:
            east, north = lengths[0] / 2, lengths[1] / 2
            self._east_m, self._north_m = east * unit_m, north * unit_m
            self._radius_m = sqrt(east * east + north * north) * unit_m
        else:
            self._east_m = self._north_m = self._radius_m = lengths[0] * unit_m

    def distance_within_m(self, position: Position) -> float | None:
        """Returns the distance from the centre; None for a position outside."""
        centre = self._centre
        if not self.is_box:
            found_m = distance_m(centre, position)
            return found_m if found_m <= self._radius_m else None
        corner = centre[0], position[1]
        if (
            distance_m(centre, corner) > self._north_m
            or distance_m(position, corner) > self._east_m
        ):
            return None
        return distance_m(centre, position)

    def may_overlap(self, cell: Cell) -> bool:
        """Returns False only if the triangle inequality proves that the whole cell is outside."""
        reach_m = self._east_m + self._north_m if self.is_box else self._radius_m
        cell_reach_m = (
            (MAX_LONGITUDE + MAX_LATITUDE) * _DEGREE * _EARTH_RADIUS_M / (1 << cell.depth)
        )
        return distance_m(self._centre, cell.middle) <= reach_m + cell_reach_m + _ROUNDING_M

    def cells(self) -> list[Cell]:
        """Returns the cells that Redis searches: the centre's cell and some neighbours."""
        cell = cell_at(self._centre, self._depth())
        if cell.depth > 1 and self._exceeds_neighbours(cell):
            cell = cell_at(self._centre, cell.depth - 1)
        if cell.depth == 1:
            return [*dict.fromkeys(cell.moved(*direction) for direction in _DIRECTIONS)]
        west, east, south, north = self._bounds()
        columns = {-1: west <= cell.longitudes[0], 0: True, 1: east >= cell.longitudes[1]}
        rows = {-1: south <= cell.latitudes[0], 0: True, 1: north >= cell.latitudes[1]}
        return [cell.moved(x, y) for x, y in _DIRECTIONS if columns[x] and rows[y]]

    def _depth(self) -> int:
        """Returns the depth of cells that are about as large as the area."""
        latitude = abs(self._centre[1])
        depth = -1 - (latitude > 66) - (latitude > 80)  # cells are narrower near the poles
        radius_m = self._radius_m
        while radius_m < _HALF_EQUATOR_M and depth < MAX_DEPTH:
            radius_m, depth = 2 * radius_m, depth + 1
        return max(depth, 1)

    def _bounds(self) -> tuple[float, float, float, float]:
        """Returns west, east, south and north in degrees, for an area with a depth above 1."""
        longitude, latitude = self._centre
        north = self._north_m / _EARTH_RADIUS_M / _DEGREE
        east = self._east_m / _EARTH_RADIUS_M / cosine((abs(latitude) + north) * _DEGREE) / _DEGREE
        return longitude - east, longitude + east, latitude - north, latitude + north

    def _exceeds_neighbours(self, cell: Cell) -> bool:
        west, east, south, north = self._bounds()
        return (
            west < cell.moved(-1, 0).longitudes[0]
            or east > cell.moved(1, 0).longitudes[1]
            or south < cell.moved(0, -1).latitudes[0]
            or north > cell.moved(0, 1).latitudes[1]
        )
