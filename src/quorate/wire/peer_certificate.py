"""Checks that a certificate belongs to the node that a peer claims to be.

TLS has already verified that a trusted CA signed the certificate. A certificate with the URI
`quorate://CLUSTER/NODE` authenticates that node and no other. Any other certificate authenticates a
node if it covers the host in that node's peer address. The address must come from the member list
or the operator, because the address in a hello is only the peer's own claim.
"""

import contextlib
import ipaddress
from collections.abc import Sequence
from urllib.parse import quote

import msgspec

_SCHEME = "quorate://"
_MAX_SHOWN_CHARACTERS = 200


class Serial(msgspec.Struct, frozen=True):
    """Names a certificate in a list of revocations.

    Attributes:
        issuer: the values in the name of its certificate authority.
        number: the serial number, unique for that authority.
    """

    issuer: frozenset[str]
    number: int


class Certificate(msgspec.Struct, frozen=True, kw_only=True):
    """The alternative names of a verified certificate. Its subject does not count (RFC 9525 §2).

    Attributes:
        uris: the URIs, of any scheme.
        names: the host names; the first label may be `*`.
        addresses: the IPv4 and IPv6 addresses.
        serial: what identifies it in a revocation list.
        chain: the certificates that the other side has sent, in DER, starting with its own.
        authority: the trusted certificate at which the verification ended, in DER.
    """

    uris: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    serial: Serial | None = None
    chain: tuple[bytes, ...] = ()
    authority: bytes = b""

    @property
    def node_uris(self) -> tuple[str, ...]:
        """The URIs that name nodes."""
        return tuple(uri for uri in self.uris if uri.lower().startswith(_SCHEME))

    def holds_host(self, host: str) -> bool:
        """Whether the certificate is valid for a host name or IP address."""
        address = _ip_address(host)
        if address is not None:
            return address in map(_ip_address, self.addresses)
        name = host.rstrip(".").lower()
        with contextlib.suppress(UnicodeError):
            name = name.encode("idna").decode()
        parent = name.partition(".")[2]
        matching = {name, f"*.{parent}"} if "." in parent else {name}
        return any(held.lower() in matching for held in self.names)


def node_uri(cluster_id: str, node: int) -> str:
    """Returns the URI that identifies a node in a certificate."""
    return f"{_SCHEME}{quote(cluster_id, safe='')}/{node}"


def why_unproven(
    certificate: Certificate, cluster_id: str, node: int, hosts: Sequence[str]
) -> str | None:
    """Returns why a certificate does not authenticate a node; None if it does.

    Args:
        certificate: the certificate that the peer presented.
        cluster_id: the cluster's id.
        node: the node id that the peer claims.
        hosts: the hosts in the node's peer addresses; empty if it is not a known member.
    """
    uri = node_uri(cluster_id, node)
    held, advice = certificate.node_uris, ""
    if held:
        if uri in held:
            return None
        needed = uri
    elif any(map(certificate.holds_host, hosts)):
        return None
    else:
        held = certificate.names + certificate.addresses
        needed = " or ".join((uri, *(hosts or ["its host in the members' list, which lacks it"])))
        if not held:
            advice = ". Only subjectAltName counts, not the common name"
        elif any(_ip_address(host) and host in certificate.names for host in hosts):
            advice = ". It has the IP address as a DNS name: issue it with IP: instead of DNS:"
    shown = ascii(", ".join(held))[1:-1][:_MAX_SHOWN_CHARACTERS] or "no node or host"
    return (
        f"the certificate of node {node} is for {shown}: that node needs one for {needed}{advice}"
    )


def _ip_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(text.partition("%")[0])
    except ValueError:
        return None
