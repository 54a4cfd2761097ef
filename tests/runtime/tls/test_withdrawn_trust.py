"""Which open connections are still trusted after the file of authorities has changed."""

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from tests.runtime.tls.pki import AUTHORITY, ISSUING, NODE, ROOT, make, pem, shake_hands
from tests.runtime.tls.test_files import node_with, save

from quorate.runtime.tls.chains import CurrentTrust
from quorate.runtime.tls.loading import Trust

OTHER = make("Other", None, AUTHORITY)
RSA_KEY = rsa.generate_private_key(65537, 2048)


@pytest.mark.parametrize(
    ("sent", "before", "after", "is_trusted"),
    [
        ([NODE, ISSUING], [ROOT], [OTHER, ROOT], True),
        ([NODE, ISSUING], [ROOT], [make("Root", None, AUTHORITY, key=ROOT.key)], True),
        ([NODE, ISSUING], [ROOT], [ISSUING], True),
        ([NODE, ISSUING], [ISSUING], [ROOT], True),
        ([NODE], [ISSUING], [make("Issuing", ROOT, AUTHORITY, key=ISSUING.key)], True),
        ([NODE, ISSUING], [OTHER, ROOT], [OTHER], False),
        ([NODE, ISSUING], [ROOT], [make("Root", None, AUTHORITY)], False),
        ([NODE, ISSUING], [ROOT], [make("Root", None, AUTHORITY, key=RSA_KEY)], False),
        ([NODE], [ISSUING], [make("Second", ROOT, AUTHORITY)], False),
    ],
)
def test_connection_needs_a_remaining_authority(tmp_path, sent, before, after, is_trusted):
    files = save(tmp_path, ca=pem(*before), cert=pem(*sent))
    contexts = node_with(**files).contexts
    ends = shake_hands(contexts.as_client, contexts.from_clients)
    files["ca"].write_bytes(pem(*after))
    trust = CurrentTrust(Trust.read(files["ca"], None))
    assert [not trust.why_withdrawn(end.certificate()) for end in ends] == [is_trusted] * 2
