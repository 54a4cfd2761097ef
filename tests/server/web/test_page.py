"""A click through the web console in a real browser."""

import asyncio
import subprocess
import tarfile

import pytest
import redis
from selenium.webdriver import Keys
from tests.server.web.browser import open_browser
from tests.server.web.site import Port, port_of, running_cluster
from tests.support.cluster import Connection, SteadyCluster
from tests.support.eventually import HANG_S, eventually
from tests.support.steady import STEADY_QUORATE

from quorate import Clerk
from quorate.protocol.addresses import parse_address
from quorate.runtime.net.local_ports import free_ports
from quorate.server.disk.log_writer import SLOW_SYNC_S
from quorate.testing.proxies import ProxyTable
from quorate.verification.torture.faulty_disk import DiskControl, DiskFaults
from quorate.verification.torture.server import PROGRAM
from quorate.wire.resp_client import encode_command

pytestmark = [pytest.mark.processes, pytest.mark.long]

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def downloads(tmp_path_factory):
    return tmp_path_factory.mktemp("downloads")


@pytest.fixture(scope="module")
def shared_browser(downloads):
    with open_browser(downloads) as browser:
        yield browser


@pytest.fixture
def browser(shared_browser):
    shared_browser.emulate(width=1100, height=800)
    yield shared_browser
    shared_browser.driver.get("about:blank")
    assert shared_browser.errors() == []


def confirm(browser, result):
    browser.click("dialog .primary")
    browser.find("dialog .notice.good", result)
    browser.press(Keys.ESCAPE)


def buttons(browser, within="main"):
    found = browser.driver.find_elements("css selector", f"{within} button")
    return [each.text for each in found if each.is_displayed()]


def log_in(browser, name):
    browser.find("[name=user]").send_keys(Keys.CONTROL, "a", Keys.NULL, name, Keys.TAB, "pw\n")
    browser.find("#account", f"Log out {name}")


def test_looking(browser, single, port):
    client = single.redis(1)
    client.client_setname("<b>shop</b>")
    client.config_set("slowlog-log-slower-than", 0)
    client.hset(f"shop:{MARKUP}", mapping={MARKUP: b"Gr\xc3\xbc\\\xff\xe2\x80\xae"})
    client.config_set("slowlog-log-slower-than", -1)
    client.rpush(b"shop:\x00\xfe", *range(150))
    client.set("long", "x" * 100_000, ex=9000)
    browser.driver.get(f"http://{port.address}/")
    browser.find("h1", "The cluster serves")
    browser.find(".node", "leader")
    browser.find(".chart", "MiB")
    browser.find(".chart", "3in all databases")
    eventually(lambda: browser.find(".name", "connection").text == "connection", "one is counted")
    assert not browser.driver.find_element("id", "account").is_displayed()  # no user to log in as
    eventually(
        lambda: client.get("k") or browser.find(".chart strong").text not in {"0", "\N{EN DASH}"},
        "the load is shown",
    )
    browser.click("nav a", "Clients")
    browser.find("td", "<b>shop</b>")
    browser.click("nav a", "Slow")
    browser.find("td", f"shop:{MARKUP}")

    browser.click("nav a", "Keys")
    browser.click(".names a", "long")
    browser.find("pre", "(the first 16 KiB of 97.7 KiB)")
    browser.click(".names a", "2 keys")
    browser.click(".names a", MARKUP)
    browser.find("td", r"Grü\\\xff\xe2\x80\xae")
    assert not browser.driver.find_elements("css selector", "main img")
    browser.click("[name=substring]")
    browser.press(r"\xfe", Keys.ENTER)
    browser.find("[role=status]", "1 key")
    browser.click(".names a", r"shop:\x00\xfe")
    browser.click("button", "Show more")
    browser.find("tr:last-child", "149")

    client.xadd("orders", {MARKUP: "tea"}, id="5-1")
    client.xgroup_create("orders", "packers", 0)
    client.xreadgroup("packers", "ann", {"orders": ">"})
    browser.driver.get(f"http://{port.address}/#keys?key=orders")
    browser.find("h3", "packers")
    browser.find("tr", "ann 1")
    browser.find("tr", f"{MARKUP} tea")

    browser.emulate(width=360, height=700)
    for section, text in (("Overview", "Memory"), ("Members", "leader"), ("Slow", "Took")):
        browser.click("nav a", section)
        eventually(lambda t=text: t in browser.find("main").get_attribute("textContent"), text)
        assert browser.driver.execute_script("return document.documentElement.scrollWidth") <= 360
    client.close()


def test_locks_and_feeds(browser, single, port):
    with Clerk(single.servers) as clerk, single.redis(1) as client:
        stream = f"quorate:feed:{MARKUP}"
        client.execute_command("QUORATE.FEED", "ADD", stream, MARKUP, 10)
        client.set(f"{MARKUP}1", "v")
        with clerk.election(MARKUP, ttl=600).lead(f"<b>{MARKUP}") as held, clerk.lock("other"):
            browser.driver.get(f"http://{port.address}/#locks")
            browser.find("[role=status]", "2 locks")
            browser.click("[name=substring]")
            browser.press("<img", Keys.ENTER)
            browser.find("[role=status]", "1 of 2 locks")
            browser.find(".lock h2", MARKUP)
            browser.find(".lock tr", f"<b>{MARKUP} {held.token}")
            assert not browser.driver.find_elements("css selector", "main img, main b")
            browser.emulate(width=360, height=700)
            browser.find(".lock .badge", "leads")
            assert browser.driver.execute_script("return document.body.scrollWidth") <= 360
        browser.find("[role=status]", "0 locks")
        browser.click("nav a", "Feeds")
        browser.find("td", "1 of 10")
        assert not browser.driver.find_elements("css selector", "main img")
        browser.click("td a", stream)
        browser.find("td", f"key {MARKUP}1")
        assert buttons(browser, ".value") == ["Refresh"]
        client.execute_command("QUORATE.FEED", "DEL", stream)
        client.delete(f"{MARKUP}1")


def test_changing_keys(browser, single, port):
    client = redis.Redis(*single.address(1), db=2)
    every_byte = b"\n" + bytes(range(256)) + "\r\n\\x41\ufeffü".encode()
    browser.driver.get(f"http://{port.address}/#keys?database=2")
    browser.click("button", "New string")
    browser.press(r"a:\xff", Keys.TAB, "one", Keys.ENTER, "two")
    confirm(browser, "created")
    browser.find(".names a", r"a:\xff")
    assert client.get(b"a:\xff") == b"one\ntwo"

    browser.find("pre", "two")
    client.set(b"a:\xff", every_byte)
    browser.click("button", "Edit")
    browser.click("dialog .primary")
    browser.find("dialog .notice.bad", "has changed")
    browser.find("dialog pre", "ABC")
    browser.press(Keys.ESCAPE)
    browser.find("pre", "ABC")
    browser.click("button", "Edit")
    browser.find("textarea").send_keys(Keys.CONTROL, Keys.END, Keys.NULL, "!")
    confirm(browser, "saved")
    assert client.get(b"a:\xff") == every_byte + b"!"

    browser.click("button", "Edit")
    browser.driver.execute_script("arguments[0].value = 'x'.repeat(2e5)", browser.find("textarea"))
    browser.click("dialog .primary")
    browser.find("dialog .notice.bad", "too large for the page")
    browser.press(Keys.ESCAPE)
    browser.click("button", "Edit")
    browser.click("button", "Discard it")
    browser.press(Keys.ESCAPE)

    browser.click("button", "Time to live")
    browser.press("9000")
    confirm(browser, "is set")
    browser.find("dd", "2.5 h later")
    browser.click("button", "Delete")
    confirm(browser, "deleted")
    browser.find("[role=status]", "0 keys")
    assert client.dbsize() == 0
    client.close()


def test_keys_are_found_read_and_refreshed(browser, single, port):
    client = redis.Redis(*single.address(1), db=3)
    text = "\u2764\ufe0f 1\ufe0f\u20e3 \U0001f469\u200d\U0001f4bb 山田\u3000太郎 oui\xa0!"
    client.mset({f"user:{number}": text for number in range(1, 3000)})
    client.hset("long", mapping={"description": "word " * 4000 + "END"})
    client.hset("huge", "field", bytes(9 << 20))
    browser.driver.get(f"http://{port.address}/#keys?prefix=user:1")
    browser.find("select").send_keys("3")
    assert browser.find(".names a").text == "user:1"
    browser.click("button", "Search further")
    eventually(lambda: int(browser.find("[role=status]").text.split()[0]) > 200, "more are found")
    listed = browser.find("[role=status]").text
    browser.click(".names a")
    assert browser.find("pre").get_attribute("textContent") == text
    browser.press(Keys.TAB)
    assert browser.driver.switch_to.active_element.text == "Refresh"
    client.set("user:1", "a\u200db")
    browser.click(".names a")
    browser.find("pre", r"a\xe2\x80\x8db")
    client.pexpire("user:1", 1500)
    browser.click("button", "Refresh")
    browser.find(".value .notice", "no such key")
    browser.click("button", "New string")
    assert browser.find("dialog h2").text == "New string in database 3"
    browser.driver.back()
    eventually(lambda: not browser.driver.find_elements("css selector", "dialog"), "it is closed")
    assert browser.find("[role=status]").text == listed
    browser.click("form .primary")
    eventually(lambda: browser.find(".names a").text != "user:1", "the search is repeated")

    browser.emulate(width=360, height=700)
    browser.driver.get(f"http://{port.address}/#keys?database=3&key=long")
    browser.click("button", "Show long values")
    eventually(lambda: "END" in browser.find(".long").get_attribute("textContent"), "all is shown")
    assert browser.find("td span", "description").rect["height"] < 30
    assert browser.find(".names").rect["y"] < 1500
    browser.click(".names a", "huge")
    browser.find(".value .notice", "too large")
    assert "Delete" in buttons(browser)
    client.flushdb()
    client.close()


def test_typed_text_is_not_lost(browser, tmp_path):
    with running_cluster(tmp_path, nodes=1) as cluster, cluster.redis(1) as client:
        client.set("k", "old")
        client.execute_command("ACL SETUSER team:ann on >pw ~* +@all")
        browser.driver.get(f"http://{port_of(cluster).address}/#keys?key=k")
        browser.click("#account")
        log_in(browser, "team:ann")
        browser.click("button", "Edit")
        browser.find("textarea").send_keys(Keys.END, " and mine")
        client.execute_command("ACL SETUSER team:ann off")
        browser.find("h1", "Log in")
        client.execute_command("ACL SETUSER team:ann on")
        log_in(browser, "team:ann")
        browser.click("button", "Edit")
        client.set("k", "theirs")
        browser.click("dialog .primary")
        browser.find("dialog pre", "theirs")
        confirm(browser, "saved")
        assert client.get("k") == b"old and mine"
        browser.find("pre", "mine")
        browser.click("button", "Edit")
        client.delete("k")
        browser.click("dialog .primary")
        browser.find("dialog .notice.bad", "was deleted")
        confirm(browser, "created")
        assert client.get("k") == b"old and mine"

        browser.click("button", "New string")
        browser.press("private")
        client.execute_command("ACL SETUSER bob on >pw ~* +@all")
        client.execute_command("ACL SETUSER team:ann off")
        log_in(browser, "bob")
        browser.click("button", "New string")
        assert browser.find("[name=key]").get_attribute("value") == "", "another user's text"


def test_users_are_offered_only_what_they_may_do(browser, tmp_path):
    with running_cluster(tmp_path) as cluster, cluster.redis(cluster.leader()) as client:
        follower, other = cluster.followers()
        client.set("k", "v")
        client.execute_command("ACL SETUSER reader on >pw ~* +@read")
        client.execute_command("ACL SETUSER watcher on >pw +quorate.status")
        browser.driver.get(f"http://{port_of(cluster, follower).address}/")
        browser.click("#account")
        log_in(browser, "reader")
        assert browser.find("nav").text.split() == ["Keys", "Feeds"]
        browser.click(".names a")
        browser.find("pre", "v")
        assert buttons(browser) == ["Search", "Refresh"]

        browser.click("#account")
        log_in(browser, "watcher")
        browser.find("main", "may not see this section")
        browser.click("nav a", "Overview")
        browser.find(".verdict.good", "may not see the other nodes")
        browser.find(".node", "not visible")
        for section in ("Members", "Snapshots"):
            browser.click("nav a", section)
            browser.find("td", f"Node {other}")
            assert not buttons(browser)
        with cluster.redis(follower) as own:
            assert own.acl_log() == []


def test_silent_node_points_to_the_others(browser, tmp_path):
    with running_cluster(tmp_path) as cluster:
        leader, (other, _) = cluster.leader(), cluster.followers()
        port = port_of(cluster, leader)
        port.call("snapshot")
        browser.driver.get(f"http://{port.address}/#snapshots")
        age = browser.find("tr:has(.good) [data-heading^=Age]")
        first = age.text
        eventually(lambda: age.text != first, "the snapshot gets older")
        with cluster.paused(leader):
            browser.find("#silence", cluster.servers[other - 1])
            assert not browser.driver.find_element("tag name", "main").is_displayed()
        browser.find("h1", "Snapshots")
        cluster.kill(leader)
        browser.click("#silence a", f"node {other}")
        browser.find("h1", "serves without 1 of its 3 nodes")
        cluster.kill(*{1, 2, 3} - {leader, other})
        browser.find("h1", "does not serve")
        assert "cluster is down" in port_of(cluster, other).call("create", key=b"k", value=b"").text


def test_operating(browser, downloads, tmp_path):
    with running_cluster(tmp_path, nodes=2) as cluster:
        leader, (follower,) = cluster.leader(), cluster.followers()
        browser.driver.get(f"http://{port_of(cluster, follower).address}/#snapshots")
        browser.click("button", "Take a snapshot")
        confirm(browser, "has a snapshot up to index")
        browser.find(".badge", "on disk")
        browser.click("button", "Download a backup")
        confirm(browser, "Downloaded")
        (archive,) = eventually(lambda: list(downloads.glob("*.tar")), "the backup is saved")
        with tarfile.open(archive) as files:
            assert files.getnames()[-1] == "identity.json"

        client, peer, http = (f"127.0.0.1:{port}" for port in free_ports(3))
        command = [
            *STEADY_QUORATE,
            "serve",
            "--id=3",
            f"--data-dir={tmp_path / 'new'}",
        ]
        command += [f"--client={client}", f"--peer={peer}", f"--listen-http={http}"]
        command += [f"--join={cluster.servers[0]}", "--stop-with-stdin"]
        with subprocess.Popen(command, stdin=subprocess.PIPE):
            Port(http).wait_for("/readyz", "not ready: the node is not a member")
            browser.click("nav a", "Members")
            browser.click("button", "Add a node")
            browser.press("nonsense", Keys.ENTER)
            browser.find("dialog .notice.bad", "nonsense")
            browser.press(Keys.BACKSPACE * 8, client)
            confirm(browser, "node 3 is a member")
            browser.click("[aria-label='Make leader: node 3']")
            confirm(browser, "node 3 leads")
            browser.find("tr:last-child .badge", "leader")
            assert browser.driver.switch_to.active_element.text != "Remove"
            assert (
                "is a voter already" in port_of(cluster, follower).call("add", address=client).text
            )
            assert "sent: QUORATE.ASK" in cluster.log(follower)

            cluster.kill(leader)
            browser.click("nav a", "Overview")
            browser.find("h1", "serves without 1 of its 3 nodes")
            browser.click("nav a", "Members")
            browser.click(f"[aria-label='Remove node {leader}']")
            confirm(browser, "no longer a member")
        browser.click("nav a", "Overview")
        browser.find(".verdict.bad", "2 of the 2 voters are needed")
        cluster.kill(follower)
        browser.find("#silence", f"Node {follower} does not answer")


def test_cluster_whose_disk_hangs_is_not_said_to_serve(browser, tmp_path):
    """Reads and heartbeats go on, so the page said "nothing is wrong" while no write ended."""
    ProxyTable({}).save(tmp_path / "proxies.json")
    program = (*PROGRAM, str(tmp_path / "proxies.json"))
    with SteadyCluster.create(tmp_path, nodes=1, program=program) as cluster:
        cluster.add_http_ports()
        cluster.start()
        asyncio.run(cluster.wait_until_serving())
        browser.driver.get(f"http://{cluster.http_addresses[1]}/")
        disk = DiskControl(cluster.data_dir(1))
        with Connection(parse_address(cluster.servers[0])) as client:
            disk.set_faults(DiskFaults(sync_delay_s=2 * SLOW_SYNC_S))
            for _ in range(3):  # the node moves its syncs to a thread
                client.call("SET", "k", "v")
            browser.find("h1", "The cluster serves")
            disk.set_faults(DiskFaults(sync_delay_s=HANG_S))
            client.send(encode_command("SET", "k", "v"))
            browser.find(".verdict.bad", "Writes do not complete")
            disk.set_faults(DiskFaults())
            browser.find(".verdict.good", "nothing is wrong")


def test_findings_are_shown_as_text(browser, tmp_path):
    with running_cluster(tmp_path, nodes=1) as cluster, cluster.connect(1) as client:
        client.call("ACL", "SETUSER", "<b>shop</b>", "on", ">secret", "~*", "+@all")
        client.call("AUTH", "<b>shop</b>", "secret")
        client.call("CONFIG", "SET", "max-work-ms", 2_000)  # too little for `script-overrun`
        client.call("EVAL", "return string.rep('x', 2^30)", 0)
        browser.driver.get(f"http://{port_of(cluster).address}/")
        browser.find(".verdict.warn .finding .badge", "warning: limit-reached")
        browser.find(".finding p", "last EVAL of user <b>shop</b> at")
        client.call("CONFIG", "RESETSTAT")
        browser.find(".verdict.good", "nothing is wrong")


def test_login_over_tls_by_keyboard(browser, tmp_path):
    with SteadyCluster.create(tmp_path, nodes=1, secure=True) as cluster:
        cluster.add_http_ports()
        cluster.start()
        asyncio.run(cluster.wait_until_serving())
        browser.driver.get(f"https://{cluster.http_addresses[1]}/")
        browser.find("h1", "Log in")
        browser.press("wrong", Keys.ENTER)
        browser.find(".notice", "password is wrong")
        browser.press(Keys.BACKSPACE * 5, cluster.access.password.decode(), Keys.ENTER)
        browser.find("h1", "The cluster serves")
        browser.find("#account", "Log out default").send_keys(Keys.TAB * 3, Keys.ENTER)
        browser.find("h1", "Snapshots")
        browser.press(Keys.TAB * 6, Keys.ENTER, Keys.TAB, Keys.ENTER)
        browser.find("dialog .notice.good", "has a snapshot")
        browser.press(Keys.ESCAPE)
        browser.click("#account")
        browser.find("h1", "Log in")


def test_index_of_a_restored_cluster_has_room(browser, port):
    """Its 16 digits were drawn over the size of the log."""
    browser.emulate(width=360, height=700)
    browser.driver.get(f"http://{port.address}/")
    browser.find(".node", "leader")
    assert browser.driver.execute_script("""
        const applied = document.querySelectorAll(".node dd")[1];
        applied.textContent = "1,798,237,966,000,124";
        return applied.scrollWidth <= applied.clientWidth;""")
