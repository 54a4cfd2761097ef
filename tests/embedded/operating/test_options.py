"""Which options an embedded node accepts for its ports."""

import pytest

from quorate.runtime.tls_settings import TlsSettings
from quorate.server.life.embedded_config import embedded_config

LOCAL = {"node": 1, "members": {1: "127.0.0.1:7501"}, "directory": "one"}
PUBLIC = {"node": 1, "members": {1: "192.0.2.1:7501"}, "directory": "one"}
EXPOSED = {**PUBLIC, "admin": "192.0.2.1:7601"}
TLS = TlsSettings(directory="tls")
CALLED = {**LOCAL, "admin": "127.0.0.1:7601", "serves_calls": True, "admin_password": "secret"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "complaint"),
    [
        (PUBLIC, r"members\[1\]='192.0.2.1:7501' is reachable .* accepts plain text: give tls="),
        ({**PUBLIC, "tls": TlsSettings(directory="tls", mode="prefer")}, "accepts plain text"),
        ({**LOCAL, "members": {1: "db1:7501"}}, "accepts plain text"),
        ({**LOCAL, "listen_peer": "0.0.0.0:7501"}, "listen_peer=.* accepts plain text"),
        (EXPOSED, "accepts plain text and asks for no login"),
        ({**EXPOSED, "admin_password": "secret"}, "accepts plain text: give tls="),
        ({**EXPOSED, "tls": TLS}, "asks for no login: give admin_password="),
        ({**PUBLIC, "admin": "127.0.0.1:7601"}, "the other nodes cannot reach"),
        ({**LOCAL, "admin": "0.0.0.0:7601"}, "admin: "),
        ({**LOCAL, "admin": "127.0.0.1:7501"}, "is a port for other nodes"),
        ({**LOCAL, "join": ["127.0.0.1:7602"]}, "join needs a port for operators"),
        ({**LOCAL, "admin": "127.0.0.1:7601", "join": "127.0.0.1:7602"}, "takes a list"),
        ({**LOCAL, "admin": "127.0.0.1:7601", "join": ["127.0.0.1:7601"]}, "own address"),
        ({**LOCAL, "admin": "127.0.0.1:7601", "admin_password": ""}, "is empty"),
        ({**LOCAL, "serves_calls": True}, "serves_calls needs a port"),
        ({**CALLED, "call_password": " "}, "call_password is empty"),
        ({**CALLED, "call_password": []}, "call_password is empty"),
        ({**CALLED, "call_password": ["web", ""]}, "call_password is empty"),
        ({**CALLED, "call_password": b"web"}, "takes a string"),
        ({**CALLED, "call_password": ["web", None]}, "takes a string"),
        ({**CALLED, "call_password": ["web", "secret"]}, "must differ from admin_password"),
        ({**CALLED, "call_password": "web", "admin_password": None}, "needs admin_password"),
        ({**CALLED, "call_password": "web", "serves_calls": False}, "give serves_calls=True"),
        ({**LOCAL, "listen_peer": "nonsense"}, "listen_peer: "),
        ({**LOCAL, "admin": "127.0.0.1:7601", "listen_admin": "0.0.0.0:7601"}, "is reachable"),
    ],
)
def test_wrong_options_are_refused(options, complaint):
    with pytest.raises(ValueError, match=complaint):
        embedded_config(**options)


@pytest.mark.parametrize(
    "protection",
    [
        {"tls": TLS, "admin_password": "secret"},
        {"tls": TlsSettings(directory="tls", authenticates_clients=True)},
    ],
)
def test_a_protected_port_may_be_public(protection):
    assert not embedded_config(**EXPOSED, **protection).exposure


def test_a_node_without_admin_needs_no_password():
    assert not embedded_config(**PUBLIC, tls=TLS).exposure


def test_a_node_may_listen_on_loopback_behind_a_tunnel():
    assert not embedded_config(**PUBLIC, listen_peer="127.0.0.1:7501").exposure


@pytest.mark.parametrize("options", [PUBLIC, EXPOSED])
def test_an_open_port_has_to_be_asked_for(options):
    assert "reachable from other machines" in embedded_config(**options, insecure=True).exposure


def test_the_configuration_shows_no_password():
    passwords = {"admin_password": "sesame 1", "call_password": "sesame 2"}
    shown = repr(embedded_config(**CALLED | passwords))
    assert "127.0.0.1:7601" in shown
    assert "sesame" not in shown
