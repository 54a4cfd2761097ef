"""The handle that `Clerk.places` returns, with the methods on a geospatial index."""

from typing import NamedTuple

from quorate.client.clerk.handles.handle import Handle
from quorate.client.clerk.handles.methods import ReadMethod, WriteMethod
from quorate.client.clerk.handles.modes import Mode
from quorate.client.core.clerk.arguments import encode, encode_all, encode_count, encode_float
from quorate.client.core.clerk.operations import Operation
from quorate.client.core.clerk.replies import (
    UnexpectedReplyError,
    double,
    each,
    integer,
    is_positive,
    optional,
    single,
)
from quorate.wire.resp_client import ReceivedReply

_MAX_LATITUDE = 85.05112878  # EPSG:3857, as in Redis


class Coordinates(NamedTuple):
    """A position in degrees."""

    longitude: float
    latitude: float


class Nearby(NamedTuple):
    """A member that a search has found."""

    member: bytes
    distance_m: float
    position: Coordinates


class PlacesHandle[ModeT: Mode](Handle[ModeT]):
    """A geospatial index, stored as a sorted set. Positions are accurate to about a metre."""

    _type_name = b"zset"

    @WriteMethod
    def put(self, member: bytes | str, *, longitude: float, latitude: float) -> Operation[bool]:
        """Sets the position of a member; returns whether the member is new."""
        return self._command(
            is_positive, b"GEOADD", *_degrees(longitude, latitude), encode("member", member)
        )

    @WriteMethod
    def remove(self, *members: bytes | str) -> Operation[int]:
        """Removes members; returns how many of them existed."""
        return self._command(integer, b"ZREM", *encode_all("member", members))

    @ReadMethod
    def length(self) -> Operation[int]:
        """Returns the number of members."""
        return self._command(integer, b"ZCARD")

    @ReadMethod
    def position(self, member: bytes | str) -> Operation[Coordinates | None]:
        """Returns the position of a member, or None."""
        return self._command(single(optional(_position)), b"GEOPOS", encode("member", member))

    @ReadMethod
    def distance_m(self, member: bytes | str, other: bytes | str) -> Operation[float | None]:
        """Returns the distance between two members in metres, or None if either is missing."""
        return self._command(
            optional(double), b"GEODIST", encode("member", member), encode("other", other)
        )

    @ReadMethod
    def near(
        self, *, longitude: float, latitude: float, radius_m: float, limit: int | None = None
    ) -> Operation[list[Nearby]]:
        """Returns up to `limit` members within `radius_m` metres, the nearest first."""
        centre = (b"FROMLONLAT", *_degrees(longitude, latitude))
        return self._command(each(_nearby), b"GEOSEARCH", *centre, *_search(radius_m, limit))

    @ReadMethod
    def near_member(
        self, member: bytes | str, *, radius_m: float, limit: int | None = None
    ) -> Operation[list[Nearby]]:
        """Like `near`, but around a member, which must exist and is among the results."""
        centre = (b"FROMMEMBER", encode("member", member))
        return self._command(each(_nearby), b"GEOSEARCH", *centre, *_search(radius_m, limit))


def _degrees(longitude: float, latitude: float) -> tuple[bytes, bytes]:
    encoded = encode_float("longitude", longitude), encode_float("latitude", latitude)
    if abs(longitude) > 180 or abs(latitude) > _MAX_LATITUDE:
        raise ValueError(
            f"longitude must be within ±180 and latitude within ±{_MAX_LATITUDE}; "
            f"got {longitude} and {latitude}"
        )
    return encoded


def _search(radius_m: float, limit: int | None) -> tuple[bytes, ...]:
    radius = encode_float("radius_m", radius_m)
    if limit == 0:
        raise ValueError("limit must be at least 1, or None")
    count = () if limit is None else (b"COUNT", encode_count("limit", limit))
    return b"BYRADIUS", radius, b"M", b"ASC", *count, b"WITHCOORD", b"WITHDIST"


def _position(reply: ReceivedReply) -> Coordinates:
    match reply:
        case [longitude, latitude]:
            return Coordinates(double(longitude), double(latitude))
    raise UnexpectedReplyError("expected a longitude and a latitude")


def _nearby(reply: ReceivedReply) -> Nearby:
    match reply:
        case [bytes(member), distance, position]:
            return Nearby(member, double(distance), _position(position))
    raise UnexpectedReplyError("expected a member, a distance and a position")
