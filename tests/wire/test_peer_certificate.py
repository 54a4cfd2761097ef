"""Which node a certificate proves."""

import pytest

from quorate.wire.peer_certificate import Certificate, why_unproven

pytestmark = pytest.mark.lowest_versions


@pytest.mark.parametrize(
    ("held", "host", "proves"),
    [
        (Certificate(uris=("quorate://a%2Fb/2",)), "elsewhere", True),
        (Certificate(uris=("quorate://a/b/2",)), "h", False),
        (Certificate(uris=("quorate://a%2Fb/22",), names=("h",)), "h", False),
        (Certificate(uris=("quorate://other/2",), names=("h",)), "h", False),
        (Certificate(uris=("spiffe://company/db",), names=("h",)), "h", True),
        (Certificate(names=("DB.example.com",)), "db.Example.com.", True),
        (Certificate(names=("xn--bcher-kva.example",)), "bücher.example", True),
        (Certificate(names=("*.example.com",)), "db.example.com", True),
        (Certificate(names=("*.example.com",)), "a.db.example.com", False),
        (Certificate(names=("*.example.com", "*.com", "*")), "example.com", False),
        (Certificate(names=("10.0.0.1", "*.0.0.1")), "10.0.0.1", False),
        (Certificate(addresses=("FD77:0:0:0:0:0:0:1",)), "fd77::1", True),
        (Certificate(addresses=("10.0.0.2", "<invalid>")), "10.0.0.1", False),
        (Certificate(), "h", False),
    ],
)
def test_proofs(held, host, proves):
    assert (why_unproven(held, "a/b", 2, [host]) is None) == proves


def test_a_reason_is_one_short_line():
    reason = why_unproven(Certificate(names=("a\nb",) * 1000), "c", 2, [])
    assert reason.isprintable()
    assert len(reason) < 400
