"""Which certificates of a node give a finding, and when."""

import time
from pathlib import Path

import pytest
from tests.runtime.tls.pki import make

from quorate.runtime.tls.chains import certificate_statuses
from quorate.runtime.tls_settings import TlsFiles

FILES = TlsFiles(Path("ca.crt"), Path("node.crt"), Path("node.key"), None)


def due(presented, trusted, *, of_clients=False):
    statuses = certificate_statuses(
        FILES,
        [c for c, _ in presented],
        [c for c, _ in trusted],
        (),
        authenticates_clients=of_clients,
    )
    return [each.subject for each in statuses if each.is_due(time.time_ns() // 1_000_000)]


@pytest.mark.parametrize(
    ("days", "is_due"),
    [
        ((0, 1), False),
        ((-0.7, 0.3), False),
        ((-0.9, 0.1), True),
        ((-61, 29), False),
        ((-80, 10), True),
        ((-336, 29), True),
        ((-3000, 31), False),
    ],
)
def test_certificate_is_due_when_an_agent_should_have_renewed_it(days, is_due):
    root = make("Root")
    assert bool(due([make("node", root, days=days)], [root])) == is_due


def test_any_authority_may_be_that_of_clients_until_it_has_expired():
    root = make("Root")
    trusted = [root, make("Clients", days=(-900, 3)), make("Retired", days=(-900, -1))]
    assert due([make("node", root)], trusted, of_clients=True) == ["CN=Clients"]


def test_only_authorities_of_the_own_chain_count():
    root, retired = make("Root"), make("Retired", days=(-900, -1))
    former = make("Root", days=(-900, 1), key=root[1])
    namesake = make("Root", days=(-900, 2))
    middle = make("Middle", root, days=(-900, 3))
    cross_signed = make("Root", retired, days=(-900, -1), key=root[1])
    presented = [make("node", middle), middle, cross_signed]
    assert due(presented, [retired, former, namesake, root]) == ["CN=Middle"]
    assert due(presented, [former]) == ["CN=Middle", "CN=Root"]
