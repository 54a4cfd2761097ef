"""A Sentinel client finds the proxy, and never learns the address of a node."""

import pytest
from tests.proxy.rig import Direct, Rig

PROXY = [b"127.0.0.1", b"6379"]


def named(master):
    """Returns the service name, host and port."""
    return master[1:6:2]


@pytest.mark.long
def test_proxy_is_the_master_of_any_service_and_knows_no_other_server():
    client = Rig(3).connect()
    assert client.call("sentinel get-master-addr-by-name any") == [PROXY]
    assert named(*client.call("SENTINEL MASTER any")) == [b"any", *PROXY]
    assert named(*client.call("SENTINEL MASTERS")[0]) == [b"mymaster", *PROXY]
    assert client.call("SENTINEL SENTINELS a; SENTINEL REPLICAS a; SENTINEL SLAVES a") == [[]] * 3
    assert client.call("MULTI; SENTINEL GET-MASTER-ADDR-BY-NAME mymaster; EXEC")[2] == [PROXY]
    assert client.call("SENTINEL; SENTINEL MASTER; SENTINEL FAILOVER a") == ["ERR"] * 3


def test_names_and_address_can_be_chosen():
    client = Rig(sentinel_names=("a", "b"), sentinel_address="[::1]:16379").connect()
    assert [named(each) for each in client.call("SENTINEL MASTERS")[0]] == [
        [name, b"::1", b"16379"] for name in (b"a", b"b", b"mymaster")
    ]


def test_master_is_found_quickly_in_an_outage():
    rig, questions = Rig(), "SENTINEL MASTERS; SENTINEL GET-MASTER-ADDR-BY-NAME a"
    client = rig.connect()
    before = client.call(questions)
    rig.crash()
    assert client.call(questions) == before
    assert client.waited_s < 0.1
    assert rig.connect().call(questions) == before


def test_client_needs_a_login_but_no_permission():
    rig = Rig()
    rig.connect().call("ACL SETUSER app on >secret; ACL SETUSER default >other")
    client = rig.connect()
    assert client.call("SENTINEL MASTERS") == ["NOAUTH"]
    assert named(*client.call("AUTH app secret; SENTINEL MASTERS")[1]) == [b"mymaster", *PROXY]
    assert "--sentinel-name" in rig.host.warnings[-1]


@pytest.mark.long
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("subscription", ["SUBSCRIBE +switch-master news", "PSUBSCRIBE *"])
def test_switch_to_a_node_is_not_passed_on(protocol, subscription):
    """The nodes announce a switch when a node with a subscriber is lost."""
    rig = Rig(3)
    client = rig.connect()
    client.begin(f"HELLO {protocol}; {subscription}")
    witnesses = [Direct(rig, b"SUBSCRIBE +switch-master\r\n", position) for position in range(3)]
    rig.run(0.2)
    client.take()
    next(each for each in rig.cluster.up if each is not rig.leader).kill(power=False)
    rig.until(lambda: sum(b"mymaster" in each.received for each in witnesses) == 2, step_s=0.1)
    rig.connect().call("PUBLISH news +switch-master")
    rig.run(0.2)
    received = client.take()
    assert (b"mymaster" in received, b"news" in received) == (False, True)


def test_subscriber_to_switches_outlasts_its_node():
    rig = Rig()
    client = rig.connect()
    client.call("SUBSCRIBE +switch-master")
    rig.crash()
    rig.restart()
    assert client.call("PING") == [[b"pong", b""]]
