"""The page on a recorded run: its data, and how a real browser shows it."""

import json
import re

import msgspec
import pytest
from tests.planted_bugs.plants import raft_plants
from tests.support import browser as browsers

from quorate.simulator.cluster import SECOND_US
from quorate.simulator.page import render
from quorate.simulator.recording import (
    RecordedCall,
    RecordedFailure,
    RecordedFault,
    RecordedMessage,
    Recording,
    RunRecorder,
    ServerSample,
)
from quorate.simulator.settings import RunOptions
from quorate.simulator.violations import InvariantError
from quorate.verification.swarm.world import World

EMPTY = Recording(
    ended=0,
    nodes=(),
    states=(),
    messages=(),
    marks=(),
    calls=(),
    failure=None,
    messages_since=0,
    details_since=0,
    calls_since=0,
)


def follower(node, at=0):
    return ServerSample(at=at, node=node, role="follower", term=1, leader=2, last_index=3)


def message(kind, sent, *, fate="arrived", fields="term 2"):
    ended = sent if fate == "lost" else sent + 200
    return RecordedMessage(
        kind=kind,
        sender=1,
        to=2,
        sent=sent,
        ended=ended,
        fate=fate,
        id=sent,
        fields=fields,
        is_twin=False,
    )


SMALL = Recording(
    ended=10_000,
    nodes=(1, 2),
    states=(
        follower(1),
        ServerSample(at=0, node=2, role="leader", term=1, leader=2, last_index=3, commit_index=2),
        ServerSample(at=5_000, node=1, role="candidate", term=2, last_index=3, last_term=1),
        ServerSample(at=8_000, node=2, role="down", why="lost power"),
    ),
    messages=(
        message("AppendEntries", 1_000, fields="term 1, entry 3 of term 1"),
        message("Heartbeat", 2_000),
        message("RequestVote", 5_100),
        message("RequestVote", 6_000, fate="lost"),
        message("RequestVote", 9_000),
    ),
    marks=(
        RecordedFault(at=4_000, until=7_000, what="cut off", nodes=(1,)),
        RecordedFault(at=8_000, until=None, what="without power", nodes=(2,)),
    ),
    calls=(
        RecordedCall(
            client="clerk-0",
            connection="",
            what="append clerk-0:1; to key-0",
            begun=500,
            ended=3_000,
            outcome="acknowledged",
            result="length 10",
            is_wrong=False,
        ),
        RecordedCall(
            client="reader-1",
            connection="4",
            what="read key-0",
            begun=3_500,
            ended=6_500,
            outcome="answered",
            result="0 bytes",
            is_wrong=True,
        ),
    ),
    failure=RecordedFailure(kind="HistoryError", text="a read was stale", at=10_000, nodes=()),
    messages_since=0,
    details_since=0,
    calls_since=0,
)
NONE = "\N{EN DASH}"
STEPS_OF_SMALL = 4 + 4 + 3 + 2 + 4 + 1
"""States, messages without the heartbeat, their arrivals, marks, calls and replies, the failure."""


def data_of(page):
    found = re.search(r'id="recording">(.*?)</script>', page, re.DOTALL)
    assert found is not None
    return json.loads(found[1])


# ---------------------------------------------------------------------- the file


def test_page_holds_the_recording():
    data = data_of(render(SMALL, title="Seed 17", replay="replay 17"))
    assert (data["title"], data["replay"]) == ("Seed 17", "replay 17")
    (first, *_) = data["recording"]["messages"]
    assert dict(zip(data["fields"]["messages"], first, strict=True))["kind"] == "AppendEntries"
    for rows, fields in data["fields"].items():
        assert all(len(row) == len(fields) for row in data["recording"][rows])


def test_page_loads_nothing():
    page = render(SMALL, title="Seed 17")
    assert not re.search(r"https?://|\b(src|href)=|@import|url\(|fetch\(|import\(", page)


# ---------------------------------------------------------------------- in a browser


@pytest.fixture(scope="module")
def tab(tmp_path_factory):
    if browsers.PATH is None:
        pytest.skip("there is no chromium")
    with browsers.browser(tmp_path_factory.mktemp("profile")) as browser:
        yield browser


@pytest.fixture
def shown(tab, tmp_path):
    """A function that shows a recording in a browser; the page must cause no errors."""

    def show(recording, *, title="Seed 17", dark=False):
        path = tmp_path / "run.html"
        path.write_text(render(recording, title=title), "utf-8")
        tab.open(path, dark=dark)
        return tab

    yield show
    assert not tab.complaints


def server_rows(browser):
    return browser.ask(
        "[...document.querySelectorAll('#servers tbody tr')]"
        ".map((row) => [...row.cells].map((cell) => cell.innerText))"
    )


def listed_events(browser):
    return browser.ask(
        "[...document.querySelectorAll('#events li span')].map((item) => item.textContent)"
    )


def drawing(browser, canvas):
    """Returns the image on a canvas."""
    return browser.ask(f"document.getElementById('{canvas}').toDataURL()")


def clock(browser):
    return float(browser.text("#clock").removesuffix(" s"))


def tick(browser, label):
    """Switches a filter on or off."""
    number = browser.ask(
        "[...document.querySelectorAll('#filters label')]"
        f".findIndex((label) => label.textContent.trim() === {json.dumps(label)})"
    )
    browser.ask(f"document.querySelectorAll('#filters label')[{number}].click()")
    browser.settle()


def place(browser, canvas, across, down):
    """Returns the coordinates of a point in a canvas, given as shares of its size."""
    left, top, width, height = browser.ask(
        f"(({{left, top, width, height}}) => [left, top, width, height])"
        f"(document.getElementById('{canvas}').getBoundingClientRect())"
    )
    return left + 92 + (width - 92) * across, top + height * down


@pytest.mark.long
def test_page_opens_with_the_failure(shown):
    browser = shown(SMALL)
    assert browser.ask("document.title") == "failed: Seed 17"
    assert browser.text("#headline") == "HistoryError: a read was stale"
    # The wrong call is selected, at the time of its reply.
    assert clock(browser) == 0.0065
    assert "the check found this call wrong" in browser.text("#details")
    assert f"{STEPS_OF_SMALL} in all" in browser.text("#around")
    assert server_rows(browser) == [
        ["1", "candidate", "2", NONE, "0", "0", "0", "3 (1)", NONE],
        ["2", "leader", "1", "2", "2", "0", "0", "3 (0)", NONE],
    ]


@pytest.mark.long
def test_steps_through_events(shown):
    browser = shown(SMALL)
    browser.press("Home")
    seen = []
    steps_after_start = STEPS_OF_SMALL - 2
    for _ in range(steps_after_start + 1):
        browser.press("ArrowRight")
        seen.append((clock(browser), browser.text("#events li.chosen")))
    times = [time for time, _ in seen]
    assert times == sorted(times)
    assert len({event for _, event in seen}) == steps_after_start
    assert seen[-1] == seen[-2]  # the failure is the last event
    assert times[-1] == 0.01
    browser.press("ArrowLeft")
    assert clock(browser) == 0.0092
    browser.click("#on")
    assert clock(browser) == 0.01
    assert browser.ask("document.getElementById('on').disabled")


@pytest.mark.long
def test_long_steps_skip_details(shown):
    browser = shown(SMALL)
    browser.press("Home")
    times = []
    for _ in range(5):
        browser.press("ArrowRight", shift=True)
        times.append(clock(browser))
    assert times == [0.004, 0.005, 0.008, 0.008, 0.01]
    browser.click("#turn-back")
    assert clock(browser) == 0.008
    assert server_rows(browser)[1][1:] == ["down", "lost power"]


@pytest.mark.long
def test_filters_hide_messages(shown):
    browser = shown(SMALL)
    browser.press("0")
    before = drawing(browser, "lanes")
    assert any("RequestVote" in event for event in listed_events(browser))
    tick(browser, "elections")
    assert not any("RequestVote" in event for event in listed_events(browser))
    assert drawing(browser, "lanes") != before
    tick(browser, "elections")
    assert drawing(browser, "lanes") == before
    assert not any("Heartbeat" in event for event in listed_events(browser))
    tick(browser, "heartbeats")
    assert any("Heartbeat" in event for event in listed_events(browser))
    tick(browser, "lost only")
    # Two: one that was lost, and one that came to a server that was down.
    assert len([event for event in listed_events(browser) if event.startswith("1 → 2")]) == 2
    tick(browser, "2")
    assert not any(event.startswith("1 → 2") for event in listed_events(browser))


@pytest.mark.long
def test_search_finds_events(shown):
    browser = shown(SMALL)
    browser.press("0")
    before = drawing(browser, "calls")
    browser.press("/")
    for letter in "Key-0":
        browser.press(letter)
    assert browser.text("#matches") == "4 found"
    assert all("key-0" in event for event in listed_events(browser))
    browser.press("Enter", shift=True)
    assert clock(browser) == 0.0035
    browser.press("Enter", shift=True)
    assert clock(browser) == 0.003
    browser.press("Escape")
    assert browser.text("#matches") == ""
    tick(browser, "calls")
    tick(browser, "calls")
    assert drawing(browser, "calls") != before  # another call is selected now


@pytest.mark.long
def test_jump_to_the_failure(shown):
    browser = shown(SMALL)
    browser.press("Home")
    assert clock(browser) == 0
    browser.press("f")
    assert clock(browser) == 0.0065
    browser.press("Home")
    browser.click("#jump")
    assert clock(browser) == 0.0065
    # At the time of the failure, a button leads to the wrong call.
    browser.press("End")
    browser.press("ArrowLeft")
    browser.press("ArrowRight")
    assert clock(browser) == 0.01
    browser.click("#details button")
    assert clock(browser) == 0.0035


@pytest.mark.long
def test_overview_is_a_slider(shown):
    browser = shown(SMALL)
    x, y = place(browser, "overview", 0.25, 0.5)
    browser.mouse("mousePressed", x, y)
    browser.settle()
    assert clock(browser) == pytest.approx(0.0025, abs=0.0001)
    x, _ = place(browser, "overview", 0.75, 0.5)
    browser.mouse("mouseMoved", x, y, buttons=1)
    browser.mouse("mouseReleased", x, y)
    browser.settle()
    assert clock(browser) == pytest.approx(0.0075, abs=0.0001)
    now = browser.ask("Number(document.getElementById('overview').ariaValueNow)")
    assert now == pytest.approx(7_500, abs=100)


@pytest.mark.long
def test_wheel_zooms_and_drag_moves(shown):
    browser = shown(SMALL)
    browser.press("0")
    assert browser.text("#span") == "10.4 ms on the screen"
    x, y = place(browser, "lanes", 0.5, 0.9)
    browser.mouse("mouseWheel", x, y, deltaX=0, deltaY=-500)
    browser.settle()
    closer = browser.text("#span")
    assert float(closer.split()[0]) < 5
    at_mouse = "timeAt(92 + (view.width - 92) / 2)"
    assert browser.ask(at_mouse) == pytest.approx(5_100, abs=100)
    browser.mouse("mousePressed", x, y)
    browser.mouse("mouseMoved", x - 200, y, buttons=1)
    browser.mouse("mouseReleased", x - 200, y)
    browser.settle()
    assert browser.ask(at_mouse) > 5_300
    assert browser.text("#span") == closer


@pytest.mark.long
def test_mouse_shows_and_selects(shown):
    browser = shown(SMALL)
    browser.press("0")
    # In the first lane, where node 1 is a candidate.
    x, y = browser.ask(
        "(({left, top}) => [left + x(9500), top + barTop(0) + 5])"
        "(document.getElementById('lanes').getBoundingClientRect())"
    )
    browser.mouse("mouseMoved", x, y, button="none", clickCount=0)
    assert "candidate" in browser.text("#tip")
    browser.mouse("mousePressed", x, y)
    browser.mouse("mouseReleased", x, y)
    browser.settle()
    assert clock(browser) == 0.005
    assert "follower → candidate" in browser.text("#details")


@pytest.mark.long
def test_play_and_stop(shown):
    browser = shown(SMALL)
    browser.press("Home")
    browser.press(" ")
    browser.ask(
        "new Promise((on) => { const see = () => cursor.now > 100 ? on()"
        " : requestAnimationFrame(see); see(); })"
    )
    assert browser.ask("document.getElementById('play').ariaPressed") == "true"
    browser.press(" ")
    stopped = clock(browser)
    browser.settle()
    assert clock(browser) == stopped > 0


@pytest.mark.long
def test_light_and_dark_mode(shown):
    light = drawing(shown(SMALL), "lanes")
    dark = drawing(shown(SMALL, dark=True), "lanes")
    assert light != dark


@pytest.mark.long
def test_operator_is_no_fault(shown):
    wanted = RecordedFault(at=9_500, until=None, what="operator: remove", nodes=(2,))
    browser = shown(msgspec.structs.replace(SMALL, marks=(*SMALL.marks, wanted)))
    assert "2 faults" in browser.text("#summary")
    assert "operator: remove: node 2" in listed_events(browser)
    tick(browser, "operator")
    assert "operator: remove: node 2" not in listed_events(browser)
    assert "without power: node 2" in listed_events(browser)


@pytest.mark.long
def test_empty_recording(shown):
    browser = shown(EMPTY)
    assert "Nothing was recorded" in browser.text("#note")
    browser.press("ArrowRight")
    browser.press("+")


@pytest.mark.long
def test_dropped_messages_are_mentioned(shown):
    long = msgspec.structs.replace(SMALL, ended=9_000_000, messages_since=4_000_000)
    browser = shown(long)
    assert "Left out of this long run: messages before 4.0 s." in browser.text("#note")


@pytest.mark.long
def test_texts_are_not_html(shown):
    evil = "</script><script>document.title = 'broken'</script><b id=injected>/*page.css*/"
    recording = msgspec.structs.replace(
        SMALL,
        marks=(RecordedFault(at=10, until=None, what=evil, nodes=(1,)),),
        failure=RecordedFailure(kind=evil, text=evil, at=10_000, nodes=(1,)),
    )
    browser = shown(recording, title=evil)
    assert browser.ask("document.title") == f"failed: {evil}"
    assert browser.ask("document.getElementById('injected')") is None
    assert evil in browser.text("#headline")


@pytest.mark.interpreted
@pytest.mark.long
def test_failed_run_is_shown(shown):
    recorder = RunRecorder()
    with pytest.MonkeyPatch.context() as patches:
        raft_plants.vote_not_persisted(patches)
        with pytest.raises(InvariantError) as raised:
            World(RunOptions(seed=1, seconds=2), recorder).run()
    recording = recorder.recording()
    browser = shown(recording)
    assert str(raised.value) in browser.text("#headline")
    assert clock(browser) == pytest.approx(recording.ended / SECOND_US)
    assert len(server_rows(browser)) == len(recording.nodes)
    failing = browser.text("#servers tr.failing")
    assert recording.failure is not None
    assert failing.startswith(str(recording.failure.nodes[0]))
